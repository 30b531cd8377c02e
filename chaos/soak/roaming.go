package soak

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/chaos/internal/roaming"
	"healer/chaos/report"
	"healer/internal/lab/localcluster"
)

const (
	// healthyWithin is the time from the last fault in which the cluster must be healthy under roaming clients.
	healthyWithin = time.Minute
	// leastWrites is how many of their writes must be acknowledged for a run to pass.
	leastWrites = 2000
	// pollHealth is the pause between two looks at the statuses, which are costly.
	pollHealth = 500 * time.Millisecond
)

// agents implements roaming.Agents.
type agents struct {
	cluster *localcluster.Cluster
	client  *http.Client
}

func (r *run) agents() agents {
	transport := &http.Transport{MaxIdleConnsPerHost: 32, IdleConnTimeout: r.lim.Patience}
	return agents{r.lab.Cluster(), &http.Client{Transport: transport, Timeout: 2 * time.Second}}
}

func (a agents) Writable(ctx context.Context, node string) bool {
	return saysYes(ctx, a.client, "http://"+a.cluster.Addr(node).API+"/writable")
}

func (a agents) Failed(ctx context.Context, node string) (failed []string) {
	s, err := api.FetchStatus(ctx, a.client, a.cluster.Addr(node).API)
	if err != nil {
		return nil
	}
	for _, n := range s.Nodes {
		if n.Life == api.LifeFailed {
			failed = append(failed, n.Name)
		}
	}
	return failed
}

// roamers runs package roaming, whose clients write from node to node.
type roamers struct {
	*run
	clients *roaming.App
	history roaming.History
	// healthyAfter is the time from the last fault to health under their load.
	healthyAfter time.Duration
	// attempts are those to migrate their tables.
	attempts []roaming.Attempt
	// doubted is what the agents keep saying about their rows in doubt.
	doubted string
}

func prepareRoamers(_ context.Context, r *run) (application, error) { return &roamers{run: r}, nil }

func (r *roamers) start(ctx context.Context) error {
	r.lim.Vain = max(r.lim.Vain, healthyWithin/2) // for a rejoin under load
	var clients []func(context.Context)
	r.clients, clients = roaming.New(roaming.Options{Run: r.scene(), Quorum: r.s.Commit == "quorum", Agents: r.agents()})
	r.write(ctx, clients)
	if !r.s.HandsOff { // whose application would get the releases
		r.line.world = struct {
			fault.World
			*roaming.App
		}{r.lab, r.clients}
	}
	return nil
}

func (r *roamers) describe(line *report.Result) map[string]any {
	c := r.history.Count()
	line.Commit = cmp.Or(r.s.Commit, "local")
	line.Transactions += c.Transactions
	line.Acknowledged, line.Handovers, line.Moves = c.Acknowledged, c.Handovers, c.Moves
	line.HealthyMS = r.healthyAfter.Milliseconds()
	r.countReleases(line)
	return map[string]any{"roaming.json": r.history, "releases.json": r.attempts}
}

// outlast lets the clients go on until all of them write, the cluster is healthy, and they have written enough.
func (r *roamers) outlast(ctx context.Context) {
	var lastFault time.Duration
	for _, f := range r.line.faults() {
		lastFault = max(lastFault, f.Until)
	}
	lastFault = r.awaitReleases(ctx, lastFault)
	since := r.out.Run.Start.Add(lastFault)
	healthy := r.orDoubts(r.lab.Healthy)
	err := r.poll(ctx, healthyWithin-time.Since(since), func(ctx context.Context) error {
		return errors.Join(r.clients.WroteSince(lastFault), healthy(ctx))
	})
	r.healthyAfter = time.Since(since)
	if err != nil {
		r.violate("under_load", "%s after the last fault had ended: %v", healthyWithin, err)
		r.out.Run.NeedsPerson = check.NeedsPerson(r.hub.all())
		r.hearQuestions(ctx, question, unconverted)
		r.doubted = "" // more is amiss
		return
	}
	r.statusText(ctx)
	if r.doubted != "" {
		r.needs(unconverted)
	} else if err := r.settleRivals(ctx); err != nil {
		r.violate("under_load", "the planted duplicate: %v", err)
	}
	if err := r.poll(ctx, r.lim.Settle, r.wroteEnough); err != nil {
		r.violate("under_load", "%v", err)
	}
}

// settleRivals plants a duplicate if the scenario has one, and answers Healer's question about it.
func (r *roamers) settleRivals(ctx context.Context) error {
	if !r.s.Rivals || r.s.HandsOff {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if err := r.clients.PlantRivals(ctx); err != nil {
		return err
	}
	return r.poll(ctx, healthyWithin, func(ctx context.Context) error {
		if strings.Contains(r.statusText(ctx), question) {
			r.answer(ctx)
		}
		return errors.Join(r.sameShape(ctx), r.lab.Healthy(ctx))
	})
}

func (r *roamers) wroteEnough(context.Context) error {
	least := leastWrites
	if len(r.attempts) > 0 { // these runs have one plot instead of three
		least /= 4
	}
	if n := r.clients.History().Count().Acknowledged; n < least {
		return fmt.Errorf("only %d writes were acknowledged, and a run needs %d", n, least)
	}
	return nil
}

// judge judges the roaming clients' rows. Wrong ones get time to be repaired, unless the run has failed anyway.
func (r *roamers) judge(ctx context.Context) {
	r.settle(ctx)
	limit := r.lim.Settle
	if len(r.out.Violations) > 0 || r.doubted != "" {
		limit = releaseTime
	}
	var found []check.Violation
	err := r.poll(ctx, limit, r.patiently(func(ctx context.Context) (err error) {
		r.history, err = r.clients.Read(ctx)
		if err != nil {
			return err
		}
		found = roaming.Judge(r.history)
		final := slices.ContainsFunc(found, func(v check.Violation) bool { return v.Checker == roaming.LostWrite })
		if len(found) == 0 || final {
			return nil
		}
		return fmt.Errorf("the rows of %d clients are wrong", len(found))
	}))
	if err != nil && len(found) == 0 {
		r.violate("settled", "%v", err)
	}
	r.found(found...)
	r.judgeReleases(ctx)
}
