package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/events"
	"healer/topology"
)

// statusTable writes the report as text: first the state and its reasons, then the details. Those that are
// in order are left out, unless all are asked for. On a terminal the text is wrapped. In a pipe each reason and each row
// stays on one line, so that scripts can grep for it.
func (a App) statusTable(w io.Writer, r report) error {
	p := &page{styles: styles(), width: terminalWidth(w)}
	s := *r.Status
	if !r.all {
		s = troubled(s)
	}
	p.line(cell{"cluster " + s.Cluster, title}, cell{string(s.State), stateTone(s.State)})
	p.line(cell{fmt.Sprintf("seen by the agent of %s (%s, mode %s), observed %s", s.Agent, s.Version, s.Mode, when(s.At)), faint})
	if s.Advice != "" {
		p.line(cell{"advice only: plans are shown and not run: " + s.Advice, warn})
	}
	if mixed := s.MixedVersions(); mixed != "" {
		p.line(cell{mixed, warn})
	}
	for _, why := range s.Reasons {
		p.line(cell{text: "  - " + strings.ReplaceAll(why, "\n", " ")})
	}
	p.primary(s)
	p.nodes(s)
	p.detection(s)
	p.roundTrips(s)
	p.steered(s)
	p.links(s)
	p.progress(s)
	p.slots(s)
	p.recoveries(s)
	p.refusals(s)
	p.verification(s.Verification)
	if r.all {
		p.bus(s.NATS)
	}
	p.hooks(s)
	p.refusedPackets(s)
	p.silent(r.Agents)
	return p.write(w, a.Environ)
}

// troubled leaves out the details that are in order.
func troubled(s api.Status) api.Status {
	s.RoundTrips = nil
	if !slices.ContainsFunc(s.Progress, func(p api.Progress) bool { return late(p, "") != "" || p.Missing > 0 && s.State != api.Healthy }) {
		s.Progress = nil
	}
	s.Slots = slices.DeleteFunc(slices.Clone(s.Slots), func(sl api.Slot) bool {
		return !sl.AtRisk && sl.WALStatus != "lost" && sl.WALStatus != "unreserved"
	})
	if s.State == api.Healthy {
		s.Last, s.Gossip.Refused = nil, nil
	}
	s.Hooks = slices.DeleteFunc(slices.Clone(s.Hooks), func(h api.Hook) bool { return h.Problem == "" && h.GivenUp == 0 })
	return s
}

func (p *page) bus(n api.NATS) {
	p.table([]string{"EVENTS", "CONNECTED", "STREAM READY", "OUTBOX"}, [][]cell{{
		{text: "NATS"}, yes(n.Connected, warn), yes(n.StreamReady, warn), {text: fmt.Sprint(n.OutboxDepth)},
	}})
}

func (p *page) nodes(s api.Status) {
	rows := make([][]cell, 0, len(s.Nodes))
	for _, n := range s.Nodes {
		var fenced []string
		for _, sub := range n.Subscriptions {
			if sub.Fenced {
				fenced = append(fenced, sub.Provider)
			}
		}
		rows = append(rows, []cell{
			{text: n.Name},
			{n.Life, lifeTone(n.Life)},
			{text: when(n.Since)},
			{text: version(n.Version)},
			yes(n.Reachable, bad),
			yes(n.Ready, bad),
			yes(n.AgentAlive, warn),
			{strings.Join(fenced, ","), warn},
		})
	}
	p.table([]string{"NODE", "LIFE", "SINCE", "POSTGRES", "READABLE", "READY", "AGENT", "FENCED FROM"}, rows)
	var unsent, findings [][]cell
	for _, n := range s.Nodes {
		if text := n.UnsentText(n.Name); text != "" {
			tell := plain
			if n.UnsentBytes == nil || *n.UnsentBytes > 0 {
				tell = warn
			}
			unsent = append(unsent, []cell{{text: n.Name}, {text, tell}})
		}
		for _, f := range n.Findings {
			t := warn
			if f.Blocking {
				t = bad
			}
			findings = append(findings, []cell{{text: n.Name}, {f.Code, t}, {text: f.Detail}, {text: f.Remedy}})
		}
	}
	p.table([]string{"NODE", "NOT ON ANY SURVIVOR"}, unsent)
	p.table([]string{"NODE", "FINDING", "DETAIL", "REMEDY"}, findings)
}

// detection shows the detector's findings and the witnesses.
func (p *page) detection(s api.Status) {
	var found, witnesses [][]cell
	for _, n := range s.Nodes {
		for _, c := range n.Conditions {
			t := warn
			if c.Severity == events.Info {
				t = plain
			}
			found = append(found, []cell{{text: n.Name}, {c.Code, t}, {text: c.Text}, {text: c.Leads}})
		}
	}
	for _, w := range s.Witnesses {
		witnesses = append(witnesses, []cell{{text: w.Name}, yes(w.AgentAlive, warn)})
	}
	p.table([]string{"NODE", "CONDITION", "MEANING", "WHAT FOLLOWS"}, found)
	p.table([]string{"WITNESS", "AGENT"}, witnesses)
}

// roundTrips is a matrix: a row for each agent, a column for each server.
func (p *page) roundTrips(s api.Status) {
	head := []string{"ROUND TRIP FROM"}
	for _, n := range s.Nodes {
		head = append(head, "TO "+n.Name)
	}
	var agents []string
	for _, r := range s.RoundTrips {
		agents = append(agents, r.Agent)
	}
	var rows [][]cell
	for _, agent := range slices.Compact(agents) {
		row, longest := words(agent), api.Duration(0)
		for _, n := range s.Nodes {
			i := slices.IndexFunc(s.RoundTrips, func(r api.RoundTrip) bool { return r.Agent == agent && r.Node == n.Name })
			if i < 0 {
				row = append(row, cell{"-", faint})
				continue
			}
			row, longest = append(row, cell{text: RoundTrip(s.RoundTrips[i])}), max(longest, s.RoundTrips[i].SilentAfter)
		}
		rows = append(rows, append(row, cell{text: time.Duration(longest).Round(10 * time.Millisecond).String()}))
	}
	p.table(append(head, "SILENT AFTER AT MOST"), rows)
}

// RoundTrip shows a round trip in milliseconds, with its variation unless that is too small to show.
func RoundTrip(r api.RoundTrip) string {
	ms := func(d api.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	switch {
	case ms(r.Time) < 10:
		return fmt.Sprintf("%.1f ms", ms(r.Time))
	case ms(r.Variation) < 1:
		return fmt.Sprintf("%.0f ms", ms(r.Time))
	}
	return fmt.Sprintf("%.0f ± %.0f ms", ms(r.Time), ms(r.Variation))
}

// steered shows the operators' orders in force.
func (p *page) steered(s api.Status) {
	var rows [][]cell
	for _, e := range s.Control {
		subject, until := e.Subject, "-"
		subject = cmp.Or(subject, "all")
		if !e.Until.IsZero() {
			until = when(e.Until)
		}
		rows = append(rows, []cell{{string(e.Kind), warn}, {text: subject}, {text: when(e.At)}, {text: until}, {text: e.By}, {text: e.Reason}})
	}
	p.table([]string{"CONTROL", "OF", "SINCE", "UNTIL", "BY", "REASON"}, rows)
}

// links shows the links that do not simply flow. A remedy has a line of its own, to be copied.
func (p *page) links(s api.Status) {
	var rows [][]cell
	for _, f := range s.Links {
		t := warn
		if f.State.Stopped() {
			t = bad
		}
		if f.State != topology.FlowFlowing {
			rows = append(rows, []cell{{text: f.Provider + " -> " + f.Subscriber}, {text: f.Subscription}, {string(f.State), t}, {text: when(f.Since)}, {text: string(f.Cause.Kind)}})
		}
	}
	p.table([]string{"LINK", "SUBSCRIPTION", "STATE", "SINCE", "CAUSE"}, rows)
	for _, f := range s.Links.Stopped() {
		p.line(cell{text: "  " + f.Provider + " -> " + f.Subscriber + ": " + f.Cause.Remedy})
	}
}

// progress is a matrix: a row for each origin, a column for each node.
func (p *page) progress(s api.Status) {
	if len(s.Progress) == 0 {
		return
	}
	head := []string{"PROGRESS OF"}
	var rows [][]cell
	for _, n := range s.Nodes {
		head = append(head, "ON "+n.Name)
	}
	for _, origin := range s.Nodes {
		row := words(origin.Name)
		for _, on := range s.Nodes {
			row = append(row, progressCell(s.Progress, origin.Name, on.Name))
		}
		rows = append(rows, row)
	}
	p.table(head, rows)
}

func progressCell(all []api.Progress, origin, node string) cell {
	i := slices.IndexFunc(all, func(p api.Progress) bool { return p.Origin == origin && p.Node == node })
	switch {
	case origin == node || i < 0:
		return cell{"-", faint}
	case all[i].NoneYet():
		return cell{"none yet", faint}
	case all[i].LSN == 0 && all[i].Missing == 0:
		return cell{"unknown", warn}
	case all[i].Missing > 0:
		return cell{fmt.Sprintf("%s (-%s%s)", all[i].LSN, bytes(all[i].Missing), late(all[i], ", ")), warn}
	case late(all[i], "") != "":
		return cell{fmt.Sprintf("%s (%s)", all[i].LSN, late(all[i], "")), warn}
	default:
		return cell{text: all[i].LSN.String()}
	}
}

// late says for how long a node has been behind, if that is long enough to matter.
func late(p api.Progress, after string) string {
	if p.Lag == nil || time.Duration(*p.Lag) < 2*time.Second {
		return ""
	}
	return after + time.Duration(*p.Lag).Round(time.Second).String()
}

func (p *page) slots(s api.Status) {
	rows := make([][]cell, 0, len(s.Slots))
	for _, sl := range s.Slots {
		t, w := plain, plain
		if sl.AtRisk {
			t = warn
		}
		if sl.WALStatus == "lost" || sl.WALStatus == "unreserved" {
			w = bad
		}
		rows = append(rows, []cell{
			{text: sl.Node},
			{text: cmp.Or(sl.For, "-")},
			{text: string(sl.Kind)},
			{text: sl.Confirmed.String()},
			{bytes(uint64(max(sl.RetainedBytes, 0))), t},
			{sl.WALStatus, w},
		})
	}
	p.table([]string{"SLOT ON", "FOR", "KIND", "CONFIRMED", "RETAINED", "WAL"}, rows)
}

func (p *page) recoveries(s api.Status) {
	var rows [][]cell
	for _, r := range []*api.Recovery{s.Current, s.Last} {
		if r != nil {
			rows = append(rows, []cell{
				{text: r.Kind},
				{text: r.Node},
				{strings.TrimSpace(r.State + " " + r.Step), recoveryTone(r.State)},
				{text: when(r.Started)},
				{text: took(r.Duration)},
				{text: r.Source},
				{text: fmt.Sprint(r.Transactions)},
				{text: fmt.Sprint(r.Conflicts)},
				{text: fmt.Sprint(r.Repaired)},
			})
		}
	}
	p.table([]string{"RECOVERY", "OF", "STATE", "STARTED", "TOOK", "SOURCE", "TRANSACTIONS", "CONFLICTS", "REPAIRED"}, rows)
	for _, r := range []*api.Recovery{s.Current, s.Last} {
		if r != nil && r.Error != "" {
			p.line(cell{r.Error, bad})
			p.line(cell{text: "hint: " + r.Hint})
		}
	}
}

// refusals shows the questions that wait for the operator, and then the plans that Healer does not start.
func (p *page) refusals(s api.Status) {
	var questions, refusals [][]cell
	for _, r := range s.Refusals {
		t := bad
		if r.Wait {
			t = warn
		}
		row := []cell{{text: r.Subject}, {r.Reason, t}, {text: r.Why}, {text: r.Remedy}}
		if r.IsQuestion() {
			questions = append(questions, row)
		} else {
			refusals = append(refusals, row)
		}
	}
	p.table([]string{"QUESTION ABOUT", "REASON", "WHY", "HOW TO ANSWER"}, questions)
	p.table([]string{"REFUSED FOR", "REASON", "WHY", "REMEDY"}, refusals)
	steers := func(r api.Refusal) bool {
		return strings.Contains(r.Remedy, "recovery ack") || strings.Contains(r.Remedy, " approve ")
	}
	if len(s.SteerBy) == 0 && slices.ContainsFunc(s.Refusals, steers) {
		p.line(cell{"ack and approve need a token, and the agents have none: run `healer secure`, or set api.token_file", warn})
	}
}

// verification shows what was compared while nothing was lost.
func (p *page) verification(v *api.Verification) {
	if v == nil {
		return
	}
	p.table([]string{"ROWS WRITTEN ON", "COMPARED UP TO", "WHOLE TABLES", "COMPARED", "PENDING", "DIFFERENT", "PAUSED BECAUSE"}, [][]cell{{
		{text: v.Node},
		{text: when(v.Until)},
		{text: when(v.Whole)},
		{text: fmt.Sprint(v.Compared)},
		{text: fmt.Sprint(v.Pending)},
		{fmt.Sprint(v.Differing), map[bool]tone{true: bad}[v.Differing > 0]},
		{v.Obstacle, warn},
	}})
	var rows, left [][]cell
	for _, r := range v.Rows {
		rows = append(rows, []cell{{text: r.Table}, {r.Key, bad}, {text: when(r.Since)}, {text: strings.Join(r.MissingOn, ",")}, {text: r.Cause}})
	}
	for _, t := range v.Owed {
		left = append(left, []cell{{text: t.Table}, {"pending, whole table", warn}, {text: t.Why}})
	}
	for _, t := range v.Left {
		left = append(left, words(t.Table, "not compared", t.Why))
	}
	p.table([]string{"DIFFERING ROW OF", "KEY", "SINCE", "MISSING ON", "LIKELY CAUSE"}, rows)
	p.table([]string{"TABLE", "COMPARISON", "REASON"}, left)
	p.tableConflicts(v.Conflicts)
}

// hooks shows the hooks of this agent.
func (p *page) hooks(s api.Status) {
	var rows [][]cell
	for _, h := range s.Hooks {
		t := plain
		if h.GivenUp > 0 {
			t = bad
		}
		rows = append(rows, []cell{
			{text: h.Name}, {text: fmt.Sprint(h.Done)}, {text: fmt.Sprint(h.Failed)}, {fmt.Sprint(h.GivenUp), t}, {h.Problem, warn},
		})
	}
	p.table([]string{"HOOK", "DONE", "FAILED TRIES", "GIVEN UP", "LAST PROBLEM"}, rows)
}

// refusedPackets shows what gossip has refused.
func (p *page) refusedPackets(s api.Status) {
	var rows [][]cell
	for _, r := range s.Gossip.Refused {
		rows = append(rows, []cell{{r.Reason, warn}, {text: fmt.Sprint(r.Count)}, {text: when(r.Last)}, {text: r.From}, {text: r.Detail}})
	}
	p.table([]string{"GOSSIP REFUSED", "COUNT", "LAST", "FROM", "DETAIL"}, rows)
}

// silent shows the agents that did not answer.
func (p *page) silent(agents []answer) {
	var rows [][]cell
	for _, g := range agents {
		if g.Error != "" {
			rows = append(rows, []cell{{text: g.Node}, {text: g.API}, {g.Error, warn}})
		}
	}
	p.table([]string{"SILENT AGENT", "API", "WHY"}, rows)
}

func stateTone(s api.State) tone {
	return map[api.State]tone{api.Healthy: good, api.Degraded: warn, api.Critical: bad}[s]
}

func lifeTone(life string) tone {
	return map[string]tone{api.LifeUp: good, api.LifeSuspected: warn, api.LifeReturning: warn, api.LifeFailed: bad, api.LifeLeft: faint}[life]
}

func recoveryTone(state string) tone {
	return map[string]tone{
		api.RecoveryVerified: good, api.RecoveryRunning: warn, api.RecoveryCancelled: warn, api.RecoveryFailed: bad,
		api.RecoveryInterrupted: warn, api.RecoveryIncomplete: warn,
	}[state]
}

// yes shows whether something is so; not is the colour if it is not.
func yes(fact bool, not tone) cell {
	if fact {
		return cell{text: "yes"}
	}
	return cell{"no", not}
}

// when shows a time in UTC, the same for all operators.
func when(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return t.UTC().Format("2006-01-02 15:04:05Z")
}

// version shows server_version_num in PostgreSQL's own form.
func version(n int) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprintf("%d.%d", n/10000, n%10000)
}

// bytes shows a size in the largest unit in which it is at least one.
func bytes(n uint64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	v, i := float64(n), 0
	for v >= 1024 && i < len(units)-1 {
		v, i = v/1024, i+1
	}
	if i == 0 {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", v, units[i])
}
