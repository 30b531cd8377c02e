package soak

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"healer/chaos/internal/userapp"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/internal/concurrent/beat"
	"healer/internal/data/repair/gate"
	"healer/internal/lab/localcluster"
)

// isTrial reports whether a scenario's application is the user's own.
func isTrial(s *scenario.Scenario) bool { return s.Application.Client != "" }

// trial runs package userapp.
type trial struct {
	*run
	app     *userapp.App
	servers []userapp.Node
	found   report.Trial
	// silent is why the clients have not written after the last fault.
	silent error
}

// prepareTrial also starts the clients, since nobody knows how long they take to write.
func prepareTrial(ctx context.Context, r *run) (application, error) {
	t := &trial{run: r}
	for _, s := range r.lab.Mesh().Nodes() {
		t.servers = append(t.servers, userapp.Node{Name: s.Name(), URL: r.lab.AppURL(s.Name()), BinDir: s.BinDir()})
	}
	t.app = userapp.New(userapp.Options{
		Application: r.s.Application, Nodes: t.servers, OneWriter: t.oneWriter(), Serves: r.agents().Writable,
		Dir: r.lab.Cluster().Dir(), Limit: r.lim.Settle,
	})
	if err := localcluster.AwaitWithin(ctx, r.lim.Settle, r.telling(r.firstServes)); err != nil {
		return nil, err
	}
	if err := t.app.SetUp(ctx); err != nil {
		return nil, err
	}
	if err := localcluster.AwaitWithin(ctx, r.lim.Settle, r.telling(t.caughtUp)); err != nil {
		return nil, fmt.Errorf("%w, because the other nodes have not followed the set-up: %w", userapp.ErrCommand, err)
	}
	return t, t.app.Start(ctx, r.lim.Settle/3)
}

func (t *trial) oneWriter() bool { return t.s.Writers == "primary" }

func (t *trial) caughtUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTime)
	defer cancel()
	behind := t.lab.Mesh().WaitCaughtUp(ctx)
	return cmp.Or(t.lab.Healthy(context.WithoutCancel(ctx)), behind) // the status names the cause
}

func (t *trial) start(context.Context) error {
	t.lim.Vain = max(t.lim.Vain, t.lim.Patience)
	return nil
}

func (t *trial) outlast(ctx context.Context) {
	t.silent = t.app.AwaitWrites(ctx, t.lim.Settle)
	if t.silent != nil {
		t.silent = errors.Join(t.silent, t.whyNoWrites(ctx))
		return
	}
	beat.Sleep(ctx, 3*time.Second) // the client of a node that has just returned is still starting
}

func (t *trial) stop(context.Context) { t.app.Stop() }

func (t *trial) judge(ctx context.Context) {
	t.settle(ctx)
	t.out.status = t.statusText(ctx)
	for _, code := range []string{question, unconverted} {
		if strings.Contains(t.out.status, code) {
			t.out.Run.NeedsPerson = append(t.out.Run.NeedsPerson, code)
		}
	}
	if needs := t.out.Run.NeedsPerson; len(needs) > 0 {
		t.violate("hands_off", "Healer waits for a person: %s", strings.Join(needs, ", "))
	}
	t.found.Healthy = len(t.out.Violations) == 0
	if t.silent != nil {
		t.violate("resumed", "after the last fault had ended: %v", t.silent)
	}
	t.compare(ctx)
	t.check(ctx)
	var tally userapp.Tally
	if err := t.lab.EachSaved(func(s gate.Saved, _ bool) { tally.Add(s) }); err != nil {
		t.violate("settled", "%v", err)
	}
	t.found.Tables, t.found.PausesMS, t.found.ClientFailures = tally.Tables(), t.app.Pauses(), t.app.Failures()
}

// compare compares all rows. A healthy cluster gets time to repair the last conflicts.
func (t *trial) compare(ctx context.Context) {
	deadline := time.Now()
	if t.found.Healthy {
		deadline = deadline.Add(comparing)
	}
	err := t.poll(ctx, deadline, func(ctx context.Context) error {
		return t.lab.Operate(ctx, t.servers[0].Name, "verify", "--quiet", "--max-differences=3", "--barrier-timeout=10s")
	})
	t.found.Equal = err == nil
	if err != nil {
		t.violate("equal", "healer verify has not found the nodes equal:%s", userapp.Quote(err.Error()))
	}
}

// check reports only the first node's output: on equal nodes it would be the same again.
func (t *trial) check(ctx context.Context) {
	if t.s.Application.Check == "" {
		return
	}
	t.found.CheckHeld = map[string]bool{}
	told := false
	for _, n := range t.servers {
		err := t.app.Check(ctx, n)
		t.found.CheckHeld[n.Name] = err == nil
		if err != nil && !told {
			told = true
			t.violate("check", "on %s: %v", n.Name, err)
		}
	}
}

func (t *trial) describe(line *report.Result) map[string]any {
	line.Writers, line.Commit = cmp.Or(t.s.Writers, "all"), cmp.Or(t.s.Commit, "local")
	line.Rebuilt = rebuilt(t.out.Run.Events)
	if t.found.PausesMS != nil { // it was judged
		t.found.NotChecked, t.found.Advice = notChecked(t.s), advice(t.s, t.found)
		line.Application = &t.found
	}
	files := map[string]any{}
	for _, path := range t.app.Logs() {
		if text, err := os.ReadFile(path); err == nil {
			files[filepath.Base(path)] = string(text)
		}
	}
	return files
}

func notChecked(s *scenario.Scenario) []string {
	all := []string{"what clients read meanwhile, and whether each acknowledged commit has survived, unless your check does"}
	if s.Application.Check == "" {
		all = append(all, "whether the rows are right: equal nodes can all be wrong, so add --check")
	}
	return all
}

func advice(s *scenario.Scenario, found report.Trial) (all []string) {
	add := func(has func(report.Table) int, format string) {
		var names []string
		for _, x := range found.Tables {
			if has(x) > 0 {
				names = append(names, x.Name)
			}
		}
		if names != nil {
			all = append(all, fmt.Sprintf(format, strings.Join(names, ", ")))
		}
	}
	several := s.Writers != "primary"
	if several {
		add(func(x report.Table) int { return x.Conflicts },
			"writes to %s conflict, and only the last one counts: send them to the primary (--writers primary)")
		add(func(x report.Table) int { return x.Duplicates },
			"nodes have created the same rows in %s: create them on the primary (--writers primary), or see docs/operating/duplicates.md")
	}
	if s.Commit != "quorum" {
		add(func(x report.Table) int { return x.LeftOut },
			"acknowledged transactions on %s were left out after the loss of their node: use --commit quorum")
	}
	failed := slices.Contains(slices.Collect(maps.Values(found.CheckHeld)), false)
	if failed && several && all == nil {
		all = append(all, "row locks and advisory locks hold on one node only: compare with --writers primary")
	}
	for _, name := range slices.Sorted(maps.Keys(found.PausesMS)) {
		if found.PausesMS[name] > 2*longOutage.Milliseconds() {
			all = append(all, name+" took no writes for much longer than the faults lasted: "+
				"the report's timeline shows why, and its clients need another node meanwhile")
		}
	}
	return all
}
