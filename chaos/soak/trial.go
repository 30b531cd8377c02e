package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/internal/trial"
	"healer/chaos/internal/userapp"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/events"
	"healer/internal/concurrent/beat"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// tryout runs package userapp.
type tryout struct {
	*run
	app     *userapp.App
	servers []userapp.Node
	verdict trial.Verdict
}

// prepareTrial also starts the clients, since nobody knows how long they take to write.
func prepareTrial(ctx context.Context, r *run) (application, error) {
	t := &tryout{run: r}
	for _, s := range r.lab.Mesh().Nodes() {
		t.servers = append(t.servers, userapp.Node{Name: s.Name(), URL: r.lab.AppURL(s.Name()), BinDir: s.BinDir()})
	}
	t.app = userapp.New(userapp.Options{
		Commands: r.s.Application, Nodes: t.servers, OneWriter: r.s.Writers == "primary", Serves: r.agents().Writable,
		Dir: r.lab.Cluster().Dir(), Limit: r.lim.Settle,
	})
	if err := r.await(ctx, r.firstServes); err != nil {
		return nil, err
	}
	if err := t.app.SetUp(ctx); err != nil {
		return nil, err
	}
	if err := r.await(ctx, t.caughtUp); err != nil {
		return nil, fmt.Errorf("%w, because the other nodes have not followed the set-up: %w", userapp.ErrCommand, err)
	}
	r.write(ctx, t.app.Clients())
	if err := t.app.AwaitWrites(ctx, r.lim.Settle/3, true); err != nil {
		return nil, fmt.Errorf("%w, because before any fault %w", userapp.ErrCommand, err)
	}
	return t, nil
}

func (t *tryout) caughtUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTime)
	defer cancel()
	behind := t.lab.Mesh().WaitCaughtUp(ctx)
	return cmp.Or(t.lab.Healthy(context.WithoutCancel(ctx)), behind) // the status names the cause
}

func (t *tryout) start(context.Context) error {
	t.lim.Vain = max(t.lim.Vain, t.lim.Patience)
	return nil
}

func (t *tryout) outlast(ctx context.Context) {
	t.silent = t.app.AwaitWrites(ctx, t.lim.Settle, false)
	if t.silent != nil {
		t.silent = errors.Join(t.silent, t.whyNoWrites(ctx))
		return
	}
	beat.Sleep(ctx, 3*time.Second) // the client of a node that has just returned is still starting
}

func (t *tryout) judge(ctx context.Context) {
	t.settle(ctx)
	t.hearQuestions(ctx, question, unconverted)
	if needs := t.out.Run.NeedsPerson; len(needs) > 0 {
		t.violate("hands_off", "Healer waits for a person: %s", strings.Join(needs, ", "))
	}
	t.verdict.Healthy = len(t.out.Violations) == 0
	t.compare(ctx)
	t.check(ctx)
	var tally userapp.Tally
	if err := t.lab.EachSaved(func(s gate.Saved, _ bool) { tally.Add(s) }); err != nil {
		t.violate("settled", "%v", err)
	}
	t.verdict.Tables = tally.Tables()
	t.app.Count(&t.verdict)
}

// compare compares all rows. A healthy cluster gets time to repair the last conflicts.
func (t *tryout) compare(ctx context.Context) {
	var limit time.Duration
	if t.verdict.Healthy {
		limit = comparing
	}
	err := t.poll(ctx, limit, func(ctx context.Context) error {
		return t.lab.Operate(ctx, t.servers[0].Name, "verify", "--quiet", "--max-differences=3", "--barrier-timeout=10s")
	})
	t.verdict.Equal = err == nil
	if err != nil {
		t.violate("equal", "healer verify has not found the nodes equal:%s", userapp.Quote(err.Error()))
	}
}

// check reports only the first node's output: on equal nodes it would be the same again.
func (t *tryout) check(ctx context.Context) {
	if t.s.Application.Check == "" {
		return
	}
	t.verdict.CheckHeld = map[string]bool{}
	told := false
	for _, n := range t.servers {
		err := t.app.Check(ctx, n)
		t.verdict.CheckHeld[n.Name] = err == nil
		if err != nil && !told {
			told = true
			t.violate("check", "on %s: %v", n.Name, err)
		}
	}
}

func (t *tryout) describe(line *report.Result) map[string]any {
	line.Writers, line.Commit = cmp.Or(t.s.Writers, "all"), cmp.Or(t.s.Commit, "local")
	if t.verdict.PausesMS != nil { // it was judged
		t.verdict.NotChecked, t.verdict.Advice = notChecked(t.s), advice(t.s, t.verdict)
		t.verdict.Stops = stops(t.out.Run.Events)
		line.Application = &t.verdict
	}
	return nil
}

// stops describes the links that have stopped, once for each cause. One may be healed before it is reported as stalled.
func stops(all []events.Event) []string {
	lines := map[string]string{}
	for _, e := range all {
		var links []topology.Flow
		var stalled topology.Flow
		var healed events.Healed
		end := ""
		if e.Kind() == events.LinkStalled && json.Unmarshal(e.Data, &stalled) == nil {
			links = append(links, stalled)
		} else if e.Kind() == events.LinkHealed && json.Unmarshal(e.Data, &healed) == nil {
			links, end = healed.Links, "; the agents have healed it"
		}
		for _, l := range links {
			cause := strings.TrimSpace(string(l.Cause.Kind) + " " + l.Cause.Table)
			if end != "" && cause == string(topology.CauseDuplicateKey) { // the kind of every takeover, also of a rejoin's
				cause = "the agents had taken it over"
			}
			stop := fmt.Sprintf("%s to %s, cause: %s", l.Provider, l.Subscriber, cause)
			lines[stop] = max(lines[stop], stop+end) // whichever event comes first
		}
	}
	return slices.Sorted(maps.Values(lines))
}

func notChecked(s *scenario.Scenario) []string {
	all := []string{"what clients read meanwhile, and whether each acknowledged commit has survived, unless your check does"}
	if s.Application.Check == "" {
		all = append(all, "whether the rows are right: equal nodes can all be wrong, so add --check")
	}
	return all
}

func advice(s *scenario.Scenario, found trial.Verdict) (all []string) {
	add := func(has func(trial.Table) int, format string) {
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
		add(func(x trial.Table) int { return x.Conflicts },
			"writes to %s conflict, and only the last one counts: send them to the primary (--writers primary)")
		add(func(x trial.Table) int { return x.Duplicates },
			"nodes have created the same rows in %s: create them on the primary (--writers primary), or see docs/operating/duplicates.md")
	}
	if s.Commit != "quorum" {
		add(func(x trial.Table) int { return x.LeftOut },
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
