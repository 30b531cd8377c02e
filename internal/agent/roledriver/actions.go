package roledriver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"healer/events"
	"healer/internal/agent/datadir"
	"healer/internal/agent/reconcile"
	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/server/access"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/primary/role"
	"healer/postgres"
)

// dispatch carries out an action of the role, or starts it if it takes time.
func (r *Driver) dispatch(ctx context.Context, a role.Action) {
	switch a.Kind {
	case role.Serve:
		r.member.Do(func(e *election.Election) { e.Serve(a.Win, a.Term.Number) })
	case role.Withdraw:
		r.member.Do(func(e *election.Election) { e.Withdraw(a.Win, a.Text) })
		r.Log.Info("this node is elected primary, but does not accept writes", "why", a.Text)
	case role.Yield:
		r.member.Do(func(e *election.Election) { e.Yield(a.Node, time.Now()) })
		r.Log.Info("handing the primary role over to another node", "to", a.Node)
	case role.ForgetPredecessors:
		r.member.Do(func(e *election.Election) { e.ForgetPredecessors(a.Win) })
	case role.Announce:
		r.announce(a)
	case role.Cancel:
		r.running[a.ID].cancel()
	default:
		limited, cancel := context.WithCancel(ctx)
		r.running[a.ID] = runningAction{a, cancel}
		r.acting.Go(func() {
			res := r.perform(limited, a)
			r.inbox.change(func() { r.inbox.results = append(r.inbox.results, res) })
		})
	}
}

type runningAction struct {
	role.Action
	cancel context.CancelFunc
}

// conclude forgets an action that has ended, and logs the first of a series of failures.
func (r *Driver) conclude(res role.Result) {
	a := r.running[res.ID]
	a.cancel()
	delete(r.running, res.ID)
	what := string(a.Kind) + a.Node
	if res.Err != nil && !r.failing[what] && !errors.Is(res.Err, context.Canceled) {
		r.Log.Warn("cannot "+string(a.Kind), "node", cmp.Or(a.Node, r.Node), "error", res.Err)
	}
	r.failing[what] = res.Err != nil
}

// announce publishes that this node has become the primary.
func (r *Driver) announce(a role.Action) {
	r.Passes.Soon() // the new primary may have recorded that this node is behind
	if a.Term.Node != r.Node || a.Node == r.Node {
		return
	}
	r.Log.Info("this node is the primary", "term", a.Term.Number, "previous", a.Node)
	r.Reporter.Report(
		events.Fact{Kind: events.PrimaryChanged, Node: r.Node, Detail: []string{strconv.FormatUint(a.Term.Number, 10)}},
		events.NewPrimary{Node: r.Node, Previous: a.Node, Term: a.Term.Number, Forced: a.Forced})
}

// perform runs an action within its limit.
func (r *Driver) perform(ctx context.Context, a role.Action) role.Result {
	if a.Limit > 0 {
		limited, cancel := context.WithTimeout(ctx, a.Limit)
		defer cancel()
		ctx = limited
	}
	res := role.Result{ID: a.ID}
	err := r.onMesh(ctx, a, &res)
	if err != nil && ctx.Err() != nil {
		err = codes.New("deadline").Transient().Wrap(err)
	}
	res.Err = err
	return res
}

// onServer runs an action that concerns the settings or the sessions of one server, and passes any other on to
// onStores.
func (r *Driver) onServer(ctx context.Context, a role.Action, res *role.Result) (err error) {
	own := r.server(r.Node)
	settings := r.switches[r.Node]
	switch a.Kind {
	case role.SetReadOnly:
		res.WasWritable, err = r.switches[a.Node].ReadOnly(ctx)
	case role.SetWritable:
		err = r.setWritable(ctx, a.Win)
	case role.ResetReadOnly:
		err = access.Release(ctx, own.Server)
	case role.Reload:
		err = settings.Reload(ctx)
	case role.Connect:
		res.Why, res.Crowded, err = own.Admission(ctx, r.oneWriter())
	case role.TestDisk:
		res.Rollbacks, err = own.Rollbacks(ctx)
		if err == nil && res.Rollbacks != a.Rollbacks {
			res.Why, err = own.Refusal(ctx)
		}
	case role.EndSessions:
		err = r.endSessions(ctx, a.Node)
	case role.EndBlockers:
		err = reconcile.EndBlockers(ctx, r.Servers[a.Node], r.Log)
	case role.ReadSessions:
		var s access.Sessions
		s, err = own.Sessions(ctx, a.Before)
		res.Sessions = role.Sessions{Now: s.Now, Writers: s.Writers, Prepared: s.Prepared, Busy: s.Busy}
	case role.EndMigrations:
		err = r.endMigrations(ctx)
	case role.SetStandbyNames:
		err = r.setStandbyNames(ctx, a.Text, a.Nodes)
	case role.ResetStandbyNames:
		err = access.ResetStandbyNames(ctx, own.Server, settings.Reload)
	case role.FreeSenders:
		err = own.FreeSenders(ctx, func(ended []int) {
			r.Log.Warn("terminated sessions that waited for synchronous replication while holding a lock that the "+
				"walsender needs", "ended_sessions", ended)
		})
	case role.FreeWorkers:
		err = r.endDeadlock(ctx, a.Nodes)
	case role.SetFlushing:
		err = parallel.Each(a.Links, func(_ int, l primary.Link) error {
			return access.SetFlushing(ctx, r.Servers[l.Node], l.Subscription)
		})
		r.Passes.Soon()
	case role.SaveCaughtUp:
		err = datadir.WriteJSON(r.caughtUpFile, a.Server)
	default:
		err = r.onStores(ctx, a)
	}
	return err
}

func (r *Driver) setWritable(ctx context.Context, win uint64) error {
	ended, err := r.switches[r.Node].Writable(ctx, func() bool { return r.member.View().Win == win })
	if len(ended) > 0 {
		r.Log.Info("terminating sessions that would have stayed read-only, except those of superusers", "pids", ended)
	}
	return err
}

// endSessions terminates the client sessions on a node. If it lacks the privilege for some, it waits for their write
// transactions until ctx ends.
func (r *Driver) endSessions(ctx context.Context, node string) error {
	spared, err := r.server(node).EndSessions(ctx)
	if err != nil || len(spared) == 0 {
		return err
	}
	r.Log.Warn("cannot terminate sessions on the old primary, so they may keep writing there: "+
		"they belong to a superuser, or Healer's role lacks pg_signal_backend",
		"node", node, "pids", spared)
	var began time.Time
	for writing := true; writing; {
		s, err := r.server(node).Sessions(ctx, began)
		began = cmp.Or(began, s.Now)
		open := slices.ContainsFunc(s.Writers, func(pid int) bool { return slices.Contains(spared, pid) })
		writing = err == nil && open && postgres.Pause(ctx, pollEvery) == nil
	}
	return nil
}

func (r *Driver) endMigrations(ctx context.Context) error {
	pids, err := access.EndWaitingMigrations(ctx, r.Servers[r.Node])
	if len(pids) > 0 {
		r.Log.Warn("terminated sessions that waited for other nodes to confirm a migration; "+
			"the migration is committed on this node and will be replicated next", "pids", pids)
	}
	return err
}

func (r *Driver) endDeadlock(ctx context.Context, nodes []string) error {
	var peers []*postgres.Server
	for _, node := range nodes {
		peers = append(peers, r.Servers[node])
	}
	ended, err := access.EndDeadlock(ctx, r.Servers[r.Node], peers)
	if ended > 0 && err == nil {
		r.Log.Warn("terminated sessions whose commits were in a deadlock with those on another node; "+
			"they stay committed", "sessions", ended)
	}
	return err
}

func (r *Driver) setStandbyNames(ctx context.Context, names string, strangers []string) error {
	s := r.Servers[r.Node]
	switch why, err := access.StandbyNamesOwned(ctx, s, strangers); {
	case err != nil:
		return err
	case why != "":
		return codes.New("quorum_unset").Errorf("%s", why)
	}
	if err := access.SetStandbyNames(ctx, s, names, r.switches[r.Node].Reload); err != nil {
		return err
	}
	r.Log.Info("changed the nodes that commits wait for (synchronous_standby_names)",
		"synchronous_standby_names", names)
	r.Passes.Soon()
	return nil
}
