package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/internal/agent/schedule"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/postgres"
	"healer/postgres/engine"
)

const (
	// lagLimit is how long the successor may take to catch up before a handover. If it takes longer, the handover is refused.
	lagLimit = 2 * time.Second
	// quietLimit is how long a handover waits for sessions that are still busy after the load balancers have stopped sending
	// clients. It is short, because such sessions may belong to clients that write on any node.
	quietLimit = 400 * time.Millisecond
	// handoverLimit is the timeout of a whole handover, so that the API request gets an answer in time.
	handoverLimit = 12 * time.Second
	// forcedFor is how long an operator's --force stays valid while this node waits to be elected.
	forcedFor = 15 * time.Second
	// handoverPoll is the polling interval of the waits during a handover.
	handoverPoll = 10 * time.Millisecond
)

// Switchover handles the API request to make another node the primary.
func (r *role) Switchover(ctx context.Context, req api.SwitchoverRequest) (api.Switched, error) {
	ctx, cancel := context.WithTimeout(ctx, handoverLimit)
	defer cancel()
	v := r.member.View()
	out := api.Switched{To: req.Node, DryRun: req.DryRun}
	if v.Stage == election.Serving {
		out.From = v.Node
	}
	switch _, known := r.cfg.Node(req.Node); {
	case req.Node != "" && !known:
		return out, commandFault("node_unknown", "name one of "+strings.Join(r.cfg.Names(), ", "), "node %q is not in the file of cluster %s", req.Node, r.cfg.Cluster)
	case req.Force && req.Node == "":
		return out, commandFault("bad_request", "name the node that is to be the primary", "`force` needs a node")
	case out.From != "" && out.From == req.Node:
		return out, nil
	}
	if !req.DryRun {
		r.log.Info("switchover is requested", "to", req.Node, "force", req.Force, "by", req.By, "reason", req.Reason)
	}
	if req.Force && req.Node == r.node {
		out.MayLose = r.mayLose(v)
		if err := r.force(req.DryRun); err != nil || req.DryRun {
			return out, err
		}
		if v.Node == "" && v.Voters >= v.Needed || v.Node == r.node {
			return out, r.awaitPrimary(ctx, r.node)
		}
	}
	if v.Win == 0 {
		return out, r.notHolder(v)
	}
	return r.switchTo(ctx, out, req.Force)
}

func (r *role) notHolder(v election.View) error {
	if v.Node != "" {
		return commandFault("agent_elsewhere", "ask the agent of "+v.Node, "%s has the role of the primary", v.Node)
	}
	why, remedy := r.whyNoPrimary(v)
	return commandFault("agent_elsewhere", remedy, "there is no primary: %s", why)
}

// force allows this node to become the primary although it lacks transactions. It fails for a node that is outside the mesh.
func (r *role) force(dryRun bool) error {
	s := r.writable.sight()
	why := s.Unwell()
	if why == "" {
		why = primary.Outside(r.writable.observer().last(), r.node)
	}
	if why == "" && r.maintained() {
		why = "it is under maintenance"
	}
	if why != "" {
		return commandFault("not_writable", "name another node, or see `healer status`", "%s cannot be the primary: %s", r.node, why)
	}
	if why = r.noQuorum(); why != "" {
		return commandFault("no_quorum", "bring back a node, or see docs/quorum.md#go-on-without-a-quorum", "%s cannot be the primary: %s", r.node, why)
	}
	if !dryRun {
		r.forcedAt.Store(new(time.Now()))
		r.writable.setCaughtUp(s.Server())
		r.lookAgain()
	}
	return nil
}

func (r *role) forced() bool {
	at := r.forcedAt.Load()
	return at != nil && time.Since(*at) < forcedFor
}

// switchTo hands the role over at an operator's request.
func (r *role) switchTo(ctx context.Context, out api.Switched, force bool) (api.Switched, error) {
	// The node may have become writable only just now.
	until(ctx, r.lease()/2, func() bool { return r.successor(out.To) != "" })
	to := r.successor(out.To)
	switch {
	case to == "" && out.To == r.node:
		why, remedy := r.whyNoPrimary(r.member.View())
		return out, commandFault("no_primary", remedy, "%s", why)
	case to == "" && out.To != "":
		return out, commandFault("not_writable", "ask its agent why: GET /writable", "%s is not writable, or its agent takes no part in the election", out.To)
	case to == "":
		return out, commandFault("not_writable", "see `healer status`", "no other node is writable")
	}
	if out.To = to; out.DryRun {
		return out, nil
	}
	withdrawn, err := r.handOver(ctx, to, force)
	if err == nil {
		err = r.awaitPrimary(ctx, to)
	}
	out.Paused = api.Duration(time.Since(withdrawn).Round(time.Millisecond))
	return out, err
}

// successor returns wanted if that node can take over as the primary. If wanted is empty, it returns the first node that can.
// It returns "" if there is none.
func (r *role) successor(wanted string) string {
	for _, n := range r.member.View().Fit {
		if n != r.node && (wanted == "" || wanted == n) {
			return n
		}
	}
	return ""
}

// handOver stops advertising this node as the primary, waits for its clients to leave, and gives up the role. The successor
// then waits until it has applied their last writes. Unless regardless is set, a handover that could lose an update or take
// long is refused, and this node stays the primary. The result is the time at which the node stopped advertising itself.
func (r *role) handOver(ctx context.Context, to string, regardless bool) (time.Time, error) {
	select {
	case r.moving <- struct{}{}:
		defer func() { <-r.moving }()
	case <-ctx.Done():
		return time.Time{}, ctx.Err()
	}
	v := r.member.View()
	if v.Win == 0 {
		return time.Time{}, r.notHolder(v)
	}
	serving := v.Stage == election.Serving
	if serving && to != "" && !regardless {
		if !r.schemaReplicated(ctx, r.node, schedule.Handover) {
			return time.Time{}, commandFault("successor_behind", "try again when `healer status` no longer shows it",
				"a schema change is still being carried to the other nodes, so %s stays the primary", r.node)
		}
		if err := r.checkKeepsUp(ctx, to); err != nil {
			return time.Time{}, err
		}
	}
	r.forcedAt.Store(nil)
	withdrawn := time.Now()
	r.member.Do(func(e *election.Election) { e.Withdraw("it is handing the role over") })
	if readOnly := r.guard.close(ctx); serving {
		err := r.drain(ctx, readOnly)
		if err != nil && !regardless {
			r.guard.open(context.WithoutCancel(ctx), v.Win)
			r.member.Do((*election.Election).Resume)
			return withdrawn, err
		}
		if err != nil {
			r.log.Warn("the role of the primary is handed over although clients may still write here", "error", err)
		}
	}
	if to != "" {
		r.guard.served.Store(false) // the successor terminates the remaining sessions
	}
	r.member.Do(func(e *election.Election) { e.Yield(to, time.Now()) })
	r.log.Info("the role of the primary is handed over", "to", to, "drained", time.Since(withdrawn))
	return withdrawn, nil
}

// schemaReplicated waits for a node's schema changes to reach the others, for as long as schedule.Exclusions allows the waiting
// work, and reports whether they did. It does not wait if no clients depend on the primary.
func (r *role) schemaReplicated(ctx context.Context, node string, waiting schedule.Work) bool {
	ctx, cancel := context.WithTimeout(ctx, schedule.MaxWait(waiting, schedule.SchemaAhead))
	defer cancel()
	return !r.hasClients() || r.awaitSchemasReplicated(ctx, []string{node}, func() {})
}

// checkKeepsUp returns an error unless the given node applies this node's writes within lagLimit.
func (r *role) checkKeepsUp(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, lagLimit)
	defer cancel()
	if err := r.engine.Barrier(ctx, []engine.Pair{{From: r.node, To: node}}); err != nil {
		return commandFault("successor_behind", "see what holds up the replication with `healer status`, or name another node",
			"%s has not caught up within %s, so %s stays the primary: %w", node, lagLimit, r.node, err)
	}
	return nil
}

// drain waits until every load balancer has seen that this node is no longer the primary, the write transactions that were open
// at that time have ended, and the server is idle. It need not wait for load balancers if the server is already read-only, or
// for busy sessions if the successor will terminate them.
func (r *role) drain(ctx context.Context, readOnly bool) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Primary.Drain)
	defer cancel()
	late := func(what string) error {
		return commandFault("clients_remain", "try again, or raise `primary.drain`", "%s after %s, so %s stays the primary", what, r.cfg.Primary.Drain, r.node)
	}
	quiet := min(quietLimit, r.cfg.Primary.Drain/2)
	if r.hasClients() && r.endsSessions() {
		quiet = 0
	}
	allTold := readOnly || until(ctx, r.cfg.Primary.Drain*3/4, func() bool { return !r.balancers.Misled(time.Now()) })
	var told time.Time // by the server's clock
	remain := "a load balancer has not asked again, and clients are still busy"
	for {
		s, err := r.server(r.node).Sessions(ctx, told)
		switch {
		case err != nil && told.IsZero():
			return err
		case err != nil:
			return late(remain)
		case len(s.Writers) > 0:
			remain = fmt.Sprintf("transactions are still writing (process ids %v)", s.Writers)
		}
		if told.IsZero() {
			told = s.Now
		}
		if waited := s.Now.Sub(told); len(s.Writers) == 0 && (!s.Busy && waited > 0 || allTold && waited >= quiet) {
			return nil
		}
		if postgres.Pause(ctx, handoverPoll) != nil {
			return late(remain)
		}
	}
}

// awaitPrimary waits until the given node serves as the primary.
func (r *role) awaitPrimary(ctx context.Context, node string) error {
	var v election.View
	if until(ctx, handoverLimit, func() bool { v = r.member.View(); return v.Stage == election.Serving }) && v.Node == node {
		return nil
	}
	if v.Stage == election.Serving {
		return commandFault("successor_behind", "see `healer status`", "%s has not taken the role: the primary is %s", node, v.Node)
	}
	why, remedy := r.whyNoPrimary(v)
	return commandFault("no_primary", remedy, "there is no primary yet: %s", why)
}

// resign gives up the role because this node cannot keep it. It prefers a successor that is not lagging.
func (r *role) resign(ctx context.Context, why string) {
	to := r.successor("")
	if v := r.member.View(); v.Stage == election.Serving && to != "" && r.checkKeepsUp(ctx, to) != nil {
		if other := primary.Ahead(r.writable.observer().last(), to, []string{r.node}, slices.DeleteFunc(v.Fit, func(n string) bool { return n == r.node })); other != "" {
			to = other
		}
	}
	if _, err := r.handOver(ctx, to, true); err != nil {
		r.log.Debug("the role of the primary was not handed over", "why", why, "error", err)
	}
}

// primaryInUse reports whether anybody might notice that there is no primary: writers is primary, or a health check has asked
// recently.
func (r *role) primaryInUse() bool { return r.onlyPrimaryWrites() || r.balancers.Any(time.Now()) }

// awaitMoved waits until the given node is no longer the primary and, if another node can take over, that one serves. If nobody
// uses the primary, it waits a second at most.
func (r *role) awaitMoved(ctx context.Context, node string, limit time.Duration) {
	if !r.primaryInUse() {
		limit = min(limit, time.Second)
	}
	r.member.Wake()
	until(ctx, limit, func() bool {
		v := r.member.View()
		others := slices.ContainsFunc(v.Fit, func(n string) bool { return n != node })
		return v.Node != node && (v.Stage == election.Serving || !others || v.Served.Node != node)
	})
}

// finishSchemaChange delays the shutdown of the primary's agent while the primary's schema changes are being applied elsewhere.
// No agent replicates the schema changes of a node whose agent has left, and the successor would wait for them in vain.
func (r *role) finishSchemaChange(ctx context.Context) {
	if r.member.View().Win != 0 && r.successor("") != "" && !r.schemaReplicated(context.WithoutCancel(ctx), r.node, schedule.Shutdown) {
		r.log.Warn("this agent stops although a schema change of the primary has not reached all nodes")
	}
}

// leave hands over the role before the agent stops, and announces that this node is no longer a candidate. If the other agents
// are stopping too, none takes the role and it stays with this node. If no load balancer would notice the agent's absence, the
// node also keeps the role until its lease expires.
func (r *role) leave(ctx context.Context) {
	if r.member.View().Win != 0 {
		if !r.primaryInUse() || r.successor("") == "" {
			return
		}
		r.resign(ctx, "its agent stops")
		r.awaitMoved(ctx, r.node, r.lease())
	}
	r.stopping.Store(true)
	r.member.Wake()
	until(ctx, time.Second, func() bool { return !slices.Contains(r.member.View().Fit, r.node) })
	r.gossip.SendBallot()
}

// until polls holds, which must not do I/O, and reports whether it became true within the limit.
func until(ctx context.Context, limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); {
		if time.Now().After(end) || postgres.Pause(ctx, handoverPoll) != nil {
			return false
		}
	}
	return true
}
