package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/chaos/internal/chaoslab"
	"healer/chaos/internal/userapp"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/chaos/workload"
	"healer/config"
	"healer/internal/setup/initial"
)

// Options say how many runs to make, and which.
type Options struct {
	// Runs is the number of runs; their seeds count from Seed on.
	Runs int
	Seed uint64
	// Drawing limits the scenarios; its Able is set by the lab.
	Drawing scenario.Drawing
	// Budget ends the soak before a run that would begin after it; 0 means no limit.
	Budget time.Duration
	// Program is the healer executable for the agents.
	Program string
	// Keep is the directory for the data of failed runs.
	Keep string
	// Trials limits the runs for reducing a scenario that failed; 0 disables that.
	Trials int
	// Env are further variables of the agents' environment.
	Env    []string
	Limits Limits
	// Told is called with each result.
	Told func(report.Result) error
	// Out receives progress messages.
	Out io.Writer
	Log *slog.Logger
}

// Totals are the counts of a soak.
type Totals struct {
	Runs, Violated, Troubled int
	// NeedPerson is how many runs left a decision to a person.
	NeedPerson int
	// Rebuilt is in how many runs agents rebuilt a node.
	Rebuilt int
}

// Soak makes the runs. Its error is one that ended it early.
func Soak(ctx context.Context, o Options) (Totals, error) {
	k := &labCache{o: o}
	defer k.close()
	var t Totals
	begin := time.Now()
	for _, seed := range order(o) {
		if ctx.Err() != nil || o.Budget > 0 && time.Since(begin) > o.Budget {
			break
		}
		s, err := k.draw(ctx, seed)
		if err != nil {
			return t, cmp.Or(context.Cause(ctx), err)
		}
		line, err := k.play(ctx, s)
		if err != nil {
			return t, err
		}
		t.Runs++
		if len(line.Asked()) > 0 {
			t.NeedPerson++
		}
		if len(line.Rebuilt) > 0 {
			t.Rebuilt++
		}
		if len(line.Violations) > 0 {
			t.Violated++
		} else if line.Trouble != "" {
			t.Troubled++
		}
		if err := k.tell(ctx, s, line); err != nil {
			return t, err
		}
	}
	return t, nil
}

// order returns the seeds, grouped by size, version and age, because these share servers.
func order(o Options) []uint64 {
	seeds := make([]uint64, o.Runs)
	for i := range seeds {
		seeds[i] = o.Seed + uint64(i)
	}
	slices.SortStableFunc(seeds, func(a, b uint64) int {
		an, am := o.Drawing.Size(a)
		bn, bm := o.Drawing.Size(b)
		return cmp.Or(slices.Compare(am, bm), an-bn, o.Drawing.Epoch(a)-o.Drawing.Epoch(b))
	})
	return seeds
}

// Play runs one scenario of a file on a lab of its own.
func Play(ctx context.Context, o Options, s *scenario.Scenario) (report.Result, error) {
	k := &labCache{o: o}
	defer k.close()
	line, err := k.play(ctx, s)
	if err != nil {
		return line, err
	}
	return line, k.tell(ctx, s, line)
}

// labCache has the lab of the last run, as long as it can be used again.
type labCache struct {
	o      Options
	lab    *chaoslab.Lab
	remove func()            // nil when there is no directory
	like   scenario.Scenario // whose cluster it is
	used   bool              // by an application whose tables are not emptied, or by a node that stayed lost
}

func (k *labCache) close() {
	if k.lab != nil {
		if err := k.lab.Close(); err != nil {
			fmt.Fprintln(k.o.Out, "chaos: ending the cluster:", err)
		}
		k.lab = nil
	}
	if k.remove != nil {
		k.remove()
		k.remove = nil
	}
}

// get returns a lab for a scenario, the last one if it can be used again.
func (k *labCache) get(ctx context.Context, s *scenario.Scenario) (*chaoslab.Lab, error) {
	// A rewind needs what no run has used: standbys, and the place for saved rows.
	if k.lab != nil && !s.Rewinds() && !k.used && k.like.Primary == s.Primary && k.like.Nodes == s.Nodes && k.like.Epoch == s.Epoch && k.like.Engine == s.Engine && settings(&k.like) == settings(s) && k.like.FailoverGrace == s.FailoverGrace && slices.Equal(k.like.PG, s.PG) {
		return k.lab, nil
	}
	err := k.start(ctx, s)
	if err != nil && ctx.Err() == nil {
		// A soak takes hours, and the reason why one cluster does not start may be
		// temporary.
		fmt.Fprintf(k.o.Out, "  another cluster is needed: %v\n", err)
		err = k.start(ctx, s)
	}
	return k.lab, err
}

// start replaces the last lab by a new one.
func (k *labCache) start(ctx context.Context, s *scenario.Scenario) error {
	k.close()
	dir, remove, err := chaoslab.NewDir(ctx)
	if err != nil {
		return err
	}
	k.remove = remove
	k.like, k.used = *s, false
	schema := append(workload.Schema(scenario.NodeNames(s.Nodes)...), workload.ShopSchema()...)
	if s.Engine == fault.Spock {
		schema = append(schema, workload.JournalKey)
	}
	if s.Verify || s.HealLinks {
		schema = append(schema, fault.DriftSchema()...)
	}
	for _, kind := range applicationKinds(s) {
		schema = append(schema, kind.schema()...)
	}
	if s.Tutorial {
		schema = append(schema, chaoslab.RefusalSchema()...)
	}
	k.lab, err = chaoslab.Start(ctx, chaoslab.Options{
		Nodes: s.Nodes, Majors: s.PG, Engine: s.Engine, Settings: settings(s), Program: k.o.Program, Dir: dir, Env: k.o.Env, Log: k.o.Log,
		Epoch: s.Epoch, Schema: schema, Conf: workload.Settings(), Standbys: s.Standbys(), FailoverGrace: s.FailoverGrace, OwnRoles: s.HealLinks, Front: s.Primary,
		Tutorial: s.Tutorial || s.Application.Given(),
	})
	return err
}

// draw returns the scenario of a seed, with only the faults that a lab of its size
// supports.
func (k *labCache) draw(ctx context.Context, seed uint64) (*scenario.Scenario, error) {
	d := k.o.Drawing
	if d.Failovers || d.Stalls {
		return d.Draw(seed), nil // any machine can make these faults
	}
	l, err := k.get(ctx, d.Draw(seed)) // for its settings
	if err != nil {
		return nil, err
	}
	d.Able = l.Able
	return d.Draw(seed), nil
}

// play runs a scenario, and stores the data of one that fails.
func (k *labCache) play(ctx context.Context, s *scenario.Scenario) (report.Result, error) {
	out, line, err := k.once(ctx, s)
	if ctx.Err() != nil {
		return line, context.Cause(ctx) // the result is due to the interruption
	}
	if err != nil || !unsettled(line) && !s.Application.Given() { // whose report is wanted in any case
		return line, err
	}
	line.Kept = filepath.Join(k.o.Keep, s.Name)
	if err := keep(line.Kept, s, out, line, k.lab); err != nil {
		return line, fmt.Errorf("save the files of the run: %w", err)
	}
	k.close() // other runs must not use what a failure has left
	return line, nil
}

// unsettled reports whether a run has left something to look into.
func unsettled(line report.Result) bool {
	return line.Failed() || len(line.NeedsPerson) > 0 || line.PauseMS > longOutage.Milliseconds()
}

// longOutage is a time without writes that the length of the drawn faults does not explain.
const longOutage = 15 * time.Second

// tell passes a result on. It then searches for a shorter schedule that violates one of the same promises, and
// stores it with the data of the failure.
func (k *labCache) tell(ctx context.Context, s *scenario.Scenario, result report.Result) error {
	if err := k.o.Told(result); err != nil {
		return err
	}
	r := reducer{runs: k.o.Trials, out: k.o.Out, play: func(ctx context.Context, c *scenario.Scenario) (report.Result, error) {
		_, line, err := k.once(ctx, c)
		if unsettled(line) {
			k.close()
		}
		return line, err
	}}
	short := r.reduce(ctx, s, result.Violations)
	if len(short.Schedule) == len(s.Schedule) {
		return nil
	}
	path := filepath.Join(result.Kept, "reduced.yaml")
	fmt.Fprintf(k.o.Out, "  reduced to %d of %d faults: %s\n", len(short.Schedule), len(s.Schedule), path)
	return write(path, short)
}

// once runs a scenario, and repeats it if the cluster was not ready.
func (k *labCache) once(ctx context.Context, s *scenario.Scenario) (Outcome, report.Result, error) {
	for try := 1; ; try++ {
		begin := time.Now()
		l, err := k.get(ctx, s)
		if err != nil {
			return Outcome{}, report.Result{}, err
		}
		k.used = handsOff(s) || len(s.Expect.Lost) > 0
		out, err := Run(ctx, l, s, k.o.Limits, func(format string, args ...any) {
			fmt.Fprintf(k.o.Out, "  "+format+"\n", args...)
		})
		if errors.Is(err, errNotReady) && try == 1 {
			fmt.Fprintf(k.o.Out, "  a fresh cluster is needed: %v\n", err)
			k.close()
			continue
		}
		if errors.Is(err, userapp.ErrCommand) { // every other run would fail too
			return out, report.Result{}, err
		}
		program := l.Build(ctx)
		line := report.Result{
			Version: program.Version, Revision: program.Revision, Configuration: settings(s), Cores: runtime.NumCPU(),
			Seed: s.Seed, Name: s.Name, Engine: s.Engine, Nodes: s.Nodes, Faults: []string{}, Violations: []check.Violation{},
			Epoch: s.Epoch, DDLTriggers: s.DDLTriggers, RoundTripMS: s.RoundTrip.Milliseconds(), NeedsPerson: out.Run.NeedsPerson, Decisions: out.Run.Decisions,
			RTOMS: out.RTO, Healings: out.Healings, Transactions: len(out.Run.Transactions), TookMS: time.Since(begin).Milliseconds(), Load: chaoslab.Load(), Skipped: out.Skipped,
			UsedBefore: out.before, UsedAfter: out.after, Rebuilt: rebuilt(out.Run.Events),
		}
		out.files = map[string]any{}
		for _, a := range out.apps {
			maps.Copy(out.files, a.describe(&line))
		}
		for _, n := range l.Mesh().Nodes() {
			line.Majors = append(line.Majors, n.Major())
		}
		line.PG = slices.Min(line.Majors)
		if line.PG == slices.Max(line.Majors) {
			line.Majors = nil
		}
		for _, f := range out.Run.Faults {
			if f.Kind != together && f.Note != "" { // one without a proof was not made
				line.Faults = append(line.Faults, f.Kind)
			}
		}
		line.Violations = append(line.Violations, out.Violations...)
		if err != nil {
			line.Trouble = err.Error()
		}
		return out, line, nil
	}
}

// write writes a scenario.
func write(path string, s *scenario.Scenario) error {
	b, err := s.Marshal()
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o600)
}

// keep stores everything that may explain a failure.
func keep(dir string, s *scenario.Scenario, out Outcome, line report.Result, l *chaoslab.Lab) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	var html strings.Builder
	errs := []error{write(filepath.Join(dir, "scenario.yaml"), s), page(s, out, line).Write(&html), l.KeepFiles(dir)}
	files := map[string]any{"run.json": out.Run, "result.json": line, "report.html": html.String()}
	maps.Copy(files, out.files)
	if handsOff(s) {
		files["statuses.json"] = out.status
	}
	for name, what := range files {
		b, err := json.Marshal(what)
		if text, is := what.(string); is {
			b = []byte(text)
		}
		errs = append(errs, err, os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}
	return errors.Join(errs...)
}

// page returns the HTML page of a run that is kept.
func page(s *scenario.Scenario, out Outcome, line report.Result) report.Page {
	p := report.Page{
		Title: "Chaos run " + s.Name, Run: out.Run, Violations: line.Violations, Skipped: line.Skipped,
		Facts: [][2]string{
			{"Seed", fmt.Sprint(line.Seed)},
			{"Nodes", fmt.Sprint(line.Nodes)},
			{"PostgreSQL", line.PostgreSQL()},
			{"Began (the logs may begin with earlier runs of these servers)", out.Run.Start.UTC().Format(time.RFC3339Nano)},
			{"The same faults again", "healer chaos replay " + filepath.Join(line.Kept, "scenario.yaml")},
		},
	}
	if line.Application != nil {
		p.Facts = append(line.Application.Lines(), p.Facts...)
	}
	if line.Load > 0 {
		p.Facts = append(p.Facts, [2]string{"Load of the machine at its end", fmt.Sprint(line.Load)})
	}
	if line.Trouble != "" {
		p.Facts = append(p.Facts, [2]string{"Not judged", line.Trouble})
	}
	return p
}

// handsOff reports whether the agents have that profile, under an application that needs a new cluster.
func handsOff(s *scenario.Scenario) bool {
	return s.HandsOff || s.Primary || s.Roaming || s.Application.Given()
}

// settings are the lines of the cluster's file that a scenario asks for. With the profile, they begin as in `healer init`.
func settings(s *scenario.Scenario) (lines string) {
	if handsOff(s) {
		for line := range strings.Lines(initial.Settings(config.Engine(cmp.Or(s.Engine, fault.Native)))) {
			setting, _, _ := strings.Cut(line, "#")
			if s.DDLTriggers || !strings.HasPrefix(setting, "ddl_triggers:") {
				lines += strings.TrimSpace(setting) + "\n"
			}
		}
	}
	if s.Writers == "primary" { // the other value is the default, and older agents refuse the key
		lines += "writers: primary\n"
	}
	if s.Commit != "" {
		lines += "commit: " + s.Commit + "\n"
	}
	if s.Tutorial || s.Application.Given() {
		lines += "schema: {trust: [app]}\nslots: {max_bytes: 10GiB}\n"
		if s.Writers == "primary" {
			lines += "roles: {follow: true}\n"
		}
	}
	if s.HasAbsence() { // the survivors' histories must not reach back to it either
		lines += fmt.Sprintf("slots: {max_bytes: %dMiB}\nhistory: {max_bytes: %dMiB}\nrecovery: {rebuild_after: 2s}\n", fault.SlotLimitMiB, fault.SlotLimitMiB)
	}
	if s.Readmit {
		lines += "recovery: {readmit: auto}\n"
	}
	if s.Verify {
		lines += "verification: {mode: continuous, interval: 1s, repair: last_update_wins}\n"
	}
	// After a failover the survivors may differ, and stop at a duplicate. A readmission waits for their links.
	if s.HealLinks || s.Readmit && s.Engine == "" {
		lines += "links: {heal: auto}\n"
	}
	return lines
}
