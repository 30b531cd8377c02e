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

// unconfirmed says for whom the successor of some nodes has to wait, lest it serves without an acknowledged commit; empty if for
// nobody. One that still sends is waited for in any case.
func unconfirmed(w planner.World, lost []string) string {
	for _, origin := range lost {
		if why := quorum.Awaited(w.Memory[origin].Quorum, origin, w.Observation); why != "" {
			return why
		}
	}
	return ""
}

// predecessorsOf are the earlier primaries whose transactions a node has to get before it serves.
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

// noQuorum says why the commits of the own node wait; empty if they do not.
func (r *role) noQuorum() string {
	if why := r.lacking.Load(); why != nil {
		return *why
	}
	return ""
}

// keepQuorum follows the own server's synchronous_standby_names until ctx ends, and with commit: quorum sets it.
func (r *role) keepQuorum(ctx context.Context) {
	k := quorumKeeper{role: r}
	for {
		o := r.writable.observer()
		newer := o.view.newer()
		w := o.last()
		if own, _ := w.Observation.Node(r.node); own.Reachable && !own.InRecovery {
			k.look(ctx, o.cfg, w, own)
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

// quorumKeeper is the state of that loop.
type quorumKeeper struct {
	*role
	// released is the life of the server of which it is known that Healer has set nothing.
	released topology.Identity
	// set is the last value that was set, at setAt. An observation may be older than that.
	set   string
	setAt time.Time
	// unset is why the node takes no clients although its commits would not hang; empty if it may.
	unset string
}

const notSet = "no other node is set to confirm its commits yet"

func (k *quorumKeeper) look(ctx context.Context, cfg *config.Config, w planner.World, own topology.NodeState) {
	why := quorum.Lacking(own, w.Observation, w.Flows, w.Lost())
	unset := health.QuorumRequired(cfg, w.Orders) && quorum.Of(own, w.Observation).Needed == 0
	if unset && k.lacking.Load() == nil {
		k.unset = notSet
	}
	k.say(why)
	if cfg.Mode == config.ModeObserve {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	if why != "" && mayHeal(w) {
		k.freeMigrations(ctx, w)
	}
	// A list that is changed at once costs the node none of its clients.
	err := k.keep(ctx, cfg, w, own)
	if k.unset = ""; unset && (err != nil || quorum.Wanted(own, w.Observation).Needed == 0) {
		k.unset = notSet
	}
	k.say(why)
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

// say tells the election and the endpoints why commits wait.
func (k *quorumKeeper) say(why string) {
	why = cmp.Or(why, k.unset)
	if was := k.lacking.Swap(&why); was == nil || *was != why {
		k.member.Wake()
	}
}

// keep makes the server as the file and the operators say.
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
	// Where a quorum is required the list is never emptied: commits have to wait while no other node can confirm them.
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

// freeMigrations ends the deadlock of a migration that was not recorded: its rows stop the links, so it is never confirmed, and
// until then the catalogs do not show what the other nodes lack.
func (k *quorumKeeper) freeMigrations(ctx context.Context, w planner.World) {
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
