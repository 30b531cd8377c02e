package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/chaos/check"
	"healer/chaos/internal/roaming"
	"healer/internal/concurrent/beat"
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

// roam starts the clients that write from node to node.
func (r *run) roam(ctx context.Context) {
	transport := &http.Transport{MaxIdleConnsPerHost: 32, IdleConnTimeout: r.lim.Patience}
	r.roamers = roaming.Start(context.WithoutCancel(ctx), roaming.Options{
		Nodes: r.nodes(), Quorum: r.s.Commit == "quorum", Seed: r.s.Seed, Start: r.out.Run.Start,
		Agents: agents{r.lab.Cluster(), &http.Client{Transport: transport, Timeout: 2 * time.Second}},
	})
}

// healUnderLoad lets the roaming clients go on until all of them write, the cluster is healthy, and they have written
// enough.
func (r *run) healUnderLoad(ctx context.Context) {
	if r.roamers == nil {
		return
	}
	var lastFault time.Duration
	for _, f := range r.line.faults() {
		lastFault = max(lastFault, f.Until)
	}
	lastFault = r.awaitReleases(ctx, lastFault)
	since := r.out.Run.Start.Add(lastFault)
	healthy := r.orDoubts(r.lab.Healthy)
	err := r.poll(ctx, since.Add(healthyWithin), func(ctx context.Context) error {
		return errors.Join(r.roamers.WroteSince(lastFault), healthy(ctx))
	})
	r.out.healthyAfter = time.Since(since)
	r.out.status = r.statusText(ctx)
	if err != nil {
		r.violate("under_load", "%s after the last fault had ended: %v", healthyWithin, err)
		r.out.Run.NeedsPerson = check.NeedsPerson(r.hub.all())
		for _, code := range []string{question, unconverted} {
			if strings.Contains(r.out.status, code) {
				r.out.Run.NeedsPerson = append(r.out.Run.NeedsPerson, code)
			}
		}
		r.doubted = "" // more is amiss
		return
	}
	if r.doubted != "" {
		r.out.Run.NeedsPerson = []string{unconverted}
	} else if err := r.settleRivals(ctx); err != nil {
		r.violate("under_load", "the planted duplicate: %v", err)
	}
	if err := r.poll(ctx, time.Now().Add(r.lim.Settle), r.wroteEnough); err != nil {
		r.violate("under_load", "%v", err)
	}
}

// settleRivals plants a duplicate if the scenario has one, and answers Healer's question about it.
func (r *run) settleRivals(ctx context.Context) error {
	if !r.s.Rivals || r.app != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if err := r.roamers.PlantRivals(ctx); err != nil {
		return err
	}
	return r.poll(ctx, time.Now().Add(healthyWithin), func(ctx context.Context) error {
		if strings.Contains(r.statusText(ctx), question) {
			r.answer(ctx)
		}
		return errors.Join(r.sameShape(ctx), r.lab.Healthy(ctx))
	})
}

func (r *run) wroteEnough(context.Context) error {
	least := leastWrites
	if len(r.out.attempts) > 0 { // these runs have one plot instead of three
		least /= 4
	}
	if n := r.roamers.History().Count().Acknowledged; n < least {
		return fmt.Errorf("only %d writes were acknowledged, and a run needs %d", n, least)
	}
	return nil
}

// poll tries a condition until it holds, and begins no further try after the deadline.
func (r *run) poll(ctx context.Context, deadline time.Time, cond func(context.Context) error) error {
	cond = r.telling(cond)
	err := cond(ctx)
	for err != nil && beat.Sleep(ctx, pollHealth) && time.Now().Before(deadline) {
		err = cond(ctx)
	}
	return err
}

// judgeRoamers judges the roaming clients' rows. Wrong ones get time to be repaired, unless the run has failed anyway.
func (r *run) judgeRoamers(ctx context.Context) {
	if r.roamers == nil {
		return
	}
	limit := r.lim.Settle
	if len(r.out.Violations) > 0 || r.doubted != "" {
		limit = releaseTime
	}
	var found []check.Violation
	err := r.poll(ctx, time.Now().Add(limit), func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, r.lim.Patience)
		defer cancel()
		r.out.roamed, err = r.roamers.Read(ctx)
		if err != nil {
			return err
		}
		found = roaming.Judge(r.out.roamed)
		final := slices.ContainsFunc(found, func(v check.Violation) bool { return v.Checker == roaming.LostWrite })
		if len(found) == 0 || final {
			return nil
		}
		return fmt.Errorf("the rows of %d clients are wrong", len(found))
	})
	if err != nil && len(found) == 0 {
		r.violate("settled", "%v", err)
	}
	r.out.Violations = append(r.out.Violations, found...)
	r.judgeReleases(ctx)
}
