package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/chaos/fault"
	"healer/events"
	"healer/internal/file/textfile"
	"healer/planner"
)

// Load reads and checks a file. Its error has every problem, each with the field, the
// value and the remedy.
func Load(path string) (*Scenario, error) {
	src, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	s, err := Parse(src)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}

// Parse reads and checks a scenario of a local cluster.
func Parse(src []byte) (*Scenario, error) {
	s, err := decode(src)
	if err != nil {
		return nil, err
	}
	s.Nodes = cmp.Or(s.Nodes, MinNodes)
	errs := s.checkLocal()
	errs = append(errs, s.check(NodeNames(s.Nodes))...)
	return s, errors.Join(errs...)
}

// ParseFor reads and checks a scenario for a cluster of these nodes, with only those
// faults that need no local process.
func ParseFor(src []byte, nodes []string) (*Scenario, error) {
	s, err := decode(src)
	if err != nil {
		return nil, err
	}
	return s, errors.Join(s.checkStaging(nodes)...)
}

func decode(src []byte) (*Scenario, error) {
	text, err := textfile.Decode(src)
	if err != nil {
		return nil, err
	}
	var s Scenario
	return &s, errors.Join(unmarshal(text, &s)...)
}

// Marshal writes the scenario in the form that Parse reads.
func (s *Scenario) Marshal() ([]byte, error) {
	var b strings.Builder
	marshal(&b, reflect.ValueOf(*s), "")
	return []byte(b.String()), nil
}

// nameForm is the form of a scenario's name, which is also used for directories.
const nameForm = `^[a-z0-9][a-z0-9-]{0,62}$`

// maxLength limits a run and every time in it.
const maxLength = 24 * time.Hour

// problems are the mistakes in a file.
type problems []error

func (p *problems) add(field string, value any, remedy string) {
	*p = append(*p, fmt.Errorf("%s %v: %s", field, value, remedy))
}

// span checks a time in a run.
func (p *problems) span(field string, d time.Duration) {
	if d < 0 || d > maxLength {
		p.add(field, d, "use 0s to 24h")
	}
}

// word checks a key that is left out or has one of these values.
func (p *problems) word(field, value string, among ...string) {
	if value != "" && !slices.Contains(among, value) {
		p.add(field, strconv.Quote(value), "use one of "+strings.Join(among, ", "))
	}
}

func (s *Scenario) checkLocal() []error {
	var p problems
	if s.Nodes < MinNodes || s.Nodes > MaxNodes {
		p.add("nodes", s.Nodes, fmt.Sprintf("use %d to %d", MinNodes, MaxNodes))
		s.Nodes = min(max(s.Nodes, MinNodes), MaxNodes)
	}
	if err := s.PG.complete(s.Seed, s.Nodes); err != nil {
		p = append(p, err)
	}
	p.word("engine", s.Engine, fault.Engines()...)
	p.word("writers", s.Writers, allWriters, primaryWriter)
	p.word("commit", s.Commit, localCommit, quorumCommit)
	p.span("afterwards", s.Afterwards)
	if s.Engine == fault.Native {
		s.Engine = ""
	}
	if s.Engine == fault.Spock && len(s.PG) > 0 {
		p.add("pg", s.PG, "leave it out: a mesh of Spock runs on the servers of HEALER_SPOCK_BINDIR")
	}
	if s.Application.Given() && strings.TrimSpace(s.Application.Client) == "" {
		p.add("application.client", "is missing", "give the command that writes")
	}
	if s.Epoch < 0 || s.Epoch > maxEpoch {
		p.add("epoch", s.Epoch, fmt.Sprintf("use 0 to %d", maxEpoch))
	}
	if s.RoundTrip != 0 && (s.RoundTrip < time.Millisecond || s.RoundTrip > time.Second) {
		p.add("round_trip", s.RoundTrip, "use 1ms to 1s, or leave it out")
	}
	if len(s.Proxies) > 0 {
		p.add("proxies", len(s.Proxies), "leave them out: every link of a local cluster leads through one")
	}
	for i, e := range s.Schedule {
		if e.Kind == fault.Command {
			p.add(fmt.Sprintf("schedule[%d].fault", i), e.Kind, "commands are for a cluster of your own: use server_kill and its kin")
		}
		if err := e.On(s.Engine); err != nil {
			p = append(p, fmt.Errorf("schedule[%d].fault %s: %w", i, e.Kind, err))
		}
	}
	p = append(p, s.checkKeys()...)
	return slices.Concat(p, s.checkChores(), s.checkFailovers())
}

// checkStaging checks what applies to a user's own cluster.
func (s *Scenario) checkStaging(nodes []string) []error {
	var errs []error
	if s.RoundTrip != 0 {
		errs = append(errs, fmt.Errorf("round_trip %s: it needs a local cluster: use link_slow on the proxies", s.RoundTrip))
	}
	if s.Application.Given() {
		errs = append(errs, errors.New("application: it needs a local cluster: use `healer chaos replay`"))
	}
	ends := slices.Clone(nodes)
	for i, p := range s.Proxies {
		at := fmt.Sprintf("proxies[%d]", i)
		switch {
		case p.Name == "" || slices.Contains(ends, p.Name):
			errs = append(errs, fmt.Errorf("%s.name %q: give it a name that neither a node nor another proxy has", at, p.Name))
		case p.Listen == "":
			errs = append(errs, fmt.Errorf("%s.listen is missing: use host:port of this machine", at))
		case p.Upstream == "":
			errs = append(errs, fmt.Errorf("%s.upstream is missing: use host:port of the server that it leads to", at))
		}
		ends = append(ends, p.Name)
	}
	for i, e := range s.Schedule {
		at := fmt.Sprintf("schedule[%d]", i)
		if !e.Kind.Staging() {
			errs = append(errs, fmt.Errorf("%s.fault %q: it needs a local process: use one of %v, or `healer chaos replay` for a local cluster", at, e.Kind, staging()))
		}
		if e.AwaitWrites {
			errs = append(errs, fmt.Errorf("%s.await_writes true: it needs a local cluster: leave it out", at))
		}
		if e.placed() {
			errs = append(errs, fmt.Errorf("%s %s: these roles need a local cluster: name the nodes", at, e.Fault))
		}
		if e.Kind.Takes("link") && !slices.ContainsFunc(s.Proxies, func(p Proxy) bool { return p.Name == e.Node }) {
			errs = append(errs, fmt.Errorf("%s.node %q: name one of the proxies, through which the link leads", at, e.Node))
		} else if first := s.LinkOf(e.Node); e.Link != first {
			errs = append(errs, fmt.Errorf("%s.link %q: the proxy %s is for %s already: add another proxy", at, e.Link, e.Node, first))
		}
	}
	return append(errs, s.check(ends)...)
}

func staging() []string {
	var out []string
	for _, k := range fault.Kinds() {
		if k.Staging {
			out = append(out, string(k.Kind))
		}
	}
	return out
}

// check checks what applies to any cluster.
func (s *Scenario) check(nodes []string) []error {
	var errs problems
	if !regexp.MustCompile(nameForm).MatchString(s.Name) {
		errs.add("name", fmt.Sprintf("%q", s.Name), "use at most 63 of a-z, 0-9 and -")
	}
	errs.span("length", s.Length)
	if err := s.Workload.Rates.Validate(); err != nil {
		errs.add("workload.rates", "", err.Error())
	}
	if s.Workload.Clients < 0 || s.Workload.Clients > 100 {
		errs.add("workload.clients", s.Workload.Clients, "use 1 to 100, or none: true")
	}
	if s.Workload.Pace < 0 || s.Workload.LargeRows < 0 {
		errs.add("workload", s.Workload, "use a pace and large_rows above zero")
	}
	if len(s.Schedule) == 0 {
		errs.add("schedule", "is empty", "give at least one fault")
	}
	for i, e := range s.Schedule {
		for _, err := range e.check(nodes) {
			errs = append(errs, fmt.Errorf("schedule[%d].%w", i, err))
		}
	}
	return append(errs, s.Expect.check(nodes)...)
}

// check accepts a role instead of any node, because it is not known yet which node that
// will be.
func (e Event) check(nodes []string) []error {
	var errs problems
	errs.span("at", e.At)
	errs.span("for", e.For)
	if e.AwaitWrites && e.For == 0 {
		errs.add("await_writes", true, "add for")
	}
	if e.Until != "" && (!known(e.Until) || e.For == 0) {
		errs = append(errs, fmt.Errorf("until %q: use an event kind from docs/reference/events.md, and limit the wait with for", e.Until))
	}
	kind, step := strings.CutPrefix(e.After, "step ")
	switch {
	case e.After == "":
	case step && !slices.Contains(steps(), kind):
		errs = append(errs, fmt.Errorf("after %q: the steps are %s", e.After, strings.Join(steps(), ", ")))
	case !step && !known(kind):
		errs = append(errs, fmt.Errorf(`after %q: use an event kind from docs/reference/events.md, or "step" with one of %s`, e.After, strings.Join(steps(), ", ")))
	}
	if e.placed() && e.Node == e.Peer {
		errs = append(errs, fmt.Errorf("peer %q: it is the node itself: name another role", e.Peer))
	}
	f := e.Fault
	for _, name := range []*string{&f.Node, &f.Peer} {
		if !strings.HasPrefix(*name, "@") {
			continue
		}
		if !slices.Contains(places(), Role(*name)) && (!IsRole(*name) || e.After == "") {
			errs = append(errs, fmt.Errorf("node %q: the roles are %s, and need an after: that determines which nodes have them", *name, strings.Join(roles(), ", ")))
		}
		*name = "" // it represents any node
		if len(nodes) > 1 {
			*name = nodes[0]
			if name == &f.Peer && f.Node == nodes[0] {
				*name = nodes[1]
			}
		}
	}
	return append(errs, f.Check(nodes)...)
}

func known(kind string) bool { return slices.Contains(events.Kinds(), events.Kind(kind)) }

// steps are the steps of a recovery or a rebuild that something can happen at.
func steps() []string {
	var out []string
	for _, k := range append([]planner.StepKind{
		planner.StepFence, planner.StepObserve, planner.StepClone, planner.StepAdvance,
		planner.StepSubscribe, planner.StepVerify, planner.StepRelease,
	}, rebuildSteps()...) {
		out = append(out, string(k))
	}
	return out
}
