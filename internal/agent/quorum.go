package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/config"
	"healer/internal/data/server/access"
	"healer/internal/health"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/primary/quorum"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/topology"
)

// unconfirmed says which nodes the successor of the lost nodes has to wait for, so that it does not serve without a commit that
// was acknowledged to a client. It is empty if there are none. Predecessors that still send their WAL need not be passed,
// because the successor always waits for them.
func unconfirmed(w planner.World, lost []string) string {
	for _, origin := range lost {
		if why := quorum.Awaited(w.Memory[origin].Quorum, origin, w.Observation); why != "" {
			return why
		}
	}
	return ""
}

// predecessorsOf returns the earlier primaries whose transactions a node needs before it may serve.
func predecessorsOf(node string, v election.View) []string {
	origins := slices.Clone(v.Owed)
	if len(origins) == 0 {
		origins = []string{v.Served.Node}
	}
	return slices.DeleteFunc(origins, func(n string) bool { return n == "" || n == node })
}

// mayLose says which transactions of earlier primaries this node would lack if it served now; empty if none is known to be missing.
func (r *role) mayLose(v election.View) string {
	w, origins := r.writable.observer().last(), predecessorsOf(r.node, v)
	own, _ := w.Observation.Node(r.node)
	lost := slices.DeleteFunc(slices.Clone(origins), func(origin string) bool { return primary.Sends(w, origin, own) })
	return cmp.Or(unconfirmed(w, lost), primary.Lacks(w, r.node, origins).Why)
}

// noneWritable says why no node can be the primary, and what to do about it.
func (r *role) noneWritable(v election.View) (why, remedy string) {
	w := r.writable.observer().last()
	if slices.Contains(w.Lost(), v.Served.Node) {
		if awaited := unconfirmed(w, []string{v.Served.Node}); awaited != "" {
			return "no node is writable, and " + awaited, "bring back one of those nodes; to go on without: docs/quorum.md#go-on-without-a-quorum"
		}
	}
	return "no node is writable", "ask each agent why: GET /writable"
}

// noQuorum says why commits on the agent's own node would block; empty if they would not.
func (r *role) noQuorum() string {
	if why := r.lacking.Load(); why != nil {
		return *why
	}
	return ""
}

// keepQuorum watches synchronous_standby_names on the agent's own server until ctx ends. With commit: quorum it also sets it.
func (r *role) keepQuorum(ctx context.Context) {
	k := quorumKeeper{role: r}
	for {
		o := r.writable.observer()
		newer := o.view.newer()
		w := o.last()
		if own, _ := w.Observation.Node(r.node); own.Reachable && !own.InRecovery {
			k.check(ctx, o.cfg, w, own)
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

// quorumKeeper holds the state of keepQuorum, the loop that watches and sets synchronous_standby_names on the agent's own server.
type quorumKeeper struct {
	*role
	// released is the identity of the server on which Healer's setting is known to have been removed.
	released topology.Identity
	// set is the value that was last set, and setAt the time. The last observation may be older than that.
	set   string
	setAt time.Time
	// unset says why the node must take no clients although its commits would not block: the required quorum is not configured
	// yet. It is empty otherwise.
	unset string
}

const notSet = "no other node is set to confirm its commits yet"

func (k *quorumKeeper) check(ctx context.Context, cfg *config.Config, w planner.World, own topology.NodeState) {
	why := quorum.Lacking(own, w.Observation, w.Flows, w.Lost())
	unset := health.QuorumRequired(cfg, w.Orders) && quorum.Of(own, w.Observation).Needed == 0
	if unset && k.lacking.Load() == nil {
		k.unset = notSet
	}
	k.setWaitReason(why)
	if cfg.Mode == config.ModeObserve {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	if why != "" && mayHeal(w) {
		k.endStuckMigrations(ctx, w)
	}
	// Update the setting before publishing the state again, so that the node keeps its clients if the update succeeds at once.
	err := k.keep(ctx, cfg, w, own)
	if k.unset = ""; unset && (err != nil || quorum.Wanted(own, w.Observation).Needed == 0) {
		k.unset = notSet
	}
	k.setWaitReason(why)
	var f topology.Finding
	if err != nil && ctx.Err() == nil && topology.ClassOf(err) == topology.Permanent {
		f = topology.Finding{
			Code: "quorum_unset", Blocking: true, Remedy: "healer doctor names what is missing",
			Detail: fmt.Sprintf("the agent of %s cannot change synchronous_standby_names: %v", k.node, err),
		}
	}
	if k.checks.set("quorum", f) && f.Code != "" {
		k.log.Error(f.Detail, "remedy", f.Remedy)
	}
}

// setWaitReason publishes to the election and the health checks why commits would block.
func (k *quorumKeeper) setWaitReason(why string) {
	why = cmp.Or(why, k.unset)
	if was := k.lacking.Swap(&why); was == nil || *was != why {
		k.member.Wake()
	}
}

// keep changes the server's settings to match the configuration file and the operators' orders.
func (k *quorumKeeper) keep(ctx context.Context, cfg *config.Config, w planner.World, own topology.NodeState) error {
	s := k.servers[k.node]
	if cfg.Commit != config.CommitQuorum {
		if k.released == own.Identity {
			return nil
		}
		err := access.ResetStandbyNames(ctx, s, k.guard.reload)
		if k.set = ""; err == nil {
			k.released = own.Identity
		}
		return err
	}
	k.released = topology.Identity{}
	if own.Engine != "" {
		return topology.Faultf(topology.Permanent, "quorum_unset", quorum.NativeOnly)
	}
	var errs []error
	for _, sub := range own.Subscriptions {
		if sub.Provider != "" && sub.SynchronousCommit == "off" && !own.FlushesOften {
			errs = append(errs, access.ConfirmAtOnce(ctx, s, sub.Name))
			k.passes.soon()
		}
	}
	// If a quorum is required, the list is never emptied: commits must block while no other node can confirm them.
	if want := quorum.Wanted(own, w.Observation).String(); !health.QuorumRequired(cfg, w.Orders) {
		errs = append(errs, k.setNames(ctx, w, own, ""))
	} else if want != "" {
		errs = append(errs, k.setNames(ctx, w, own, want))
	}
	return errors.Join(errs...)
}

func (k *quorumKeeper) setNames(ctx context.Context, w planner.World, own topology.NodeState, want string) error {
	s, has := k.servers[k.node], own.StandbyNames
	if time.Since(k.setAt) < recheckAfter {
		has = k.set
	}
	if want == has {
		return nil
	}
	switch why, err := access.StandbyNamesOwned(ctx, s, quorum.Strangers(own, w.Observation)); {
	case err != nil:
		return err
	case why != "":
		return topology.Faultf(topology.Permanent, "quorum_unset", "%s", why)
	}
	if err := access.SetStandbyNames(ctx, s, want, k.guard.reload); err != nil {
		return err
	}
	k.set, k.setAt = want, time.Now()
	k.log.Info("the nodes that commits wait for have changed", "synchronous_standby_names", want)
	k.passes.soon()
	return nil
}

// endStuckMigrations breaks the deadlock caused by a migration that the event triggers did not record. Its rows stop the links,
// so no subscriber confirms its commit. Until the commit is confirmed, the catalogs do not show the change, so Healer cannot
// apply it on the subscribers. Terminating the waiting session makes the change visible.
func (k *quorumKeeper) endStuckMigrations(ctx context.Context, w planner.World) {
	stuck := false
	for _, f := range w.Flows.Stopped() {
		stuck = stuck || f.Provider == k.node && !linkheal.Outdated(f) && (f.Cause.Kind == topology.CauseSchema || f.Cause.Kind == topology.CauseApplyError)
	}
	if !stuck {
		return
	}
	if pids, err := access.EndWaitingMigrations(ctx, k.servers[k.node]); len(pids) > 0 || err != nil {
		k.log.Warn("sessions are ended whose migration no other node can confirm: it is committed here, and is carried next", "pids", pids, "error", err)
	}
}
