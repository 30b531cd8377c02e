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
	"healer/internal/primary/role"
	"healer/postgres"
)

// pollEvery is the shortest interval at which a request polls while it waits for the role.
const pollEvery = 10 * time.Millisecond

// Said records whether a load balancer has reported, with its health check, that it considers another node up.
func (r *roleDriver) Said(by string, elsewhere bool) { r.balancers.Said(by, elsewhere) }

// Check answers the health checks /writable and /primary. It returns why a load balancer should not send clients to this node;
// empty if it should.
func (r *roleDriver) Check(by string, asPrimary bool, maxLag *uint64) string {
	answer := *r.answer.Load()
	if !asPrimary {
		answer.NotWritable = answer.WhyNotWritable(r.observer().sight().Failed())
	}
	if answer.NotWritable == "" && maxLag != nil {
		if lag, origin := primary.Lag(r.observer().view.observation(), r.node); lag > *maxLag {
			answer.NotWritable = fmt.Sprintf("it is %d bytes behind %s", lag, origin)
		}
	}
	if !asPrimary && answer.NotWritable == "" {
		return ""
	}
	why := answer.NotPrimary(r.node, r.member.View())
	if asPrimary && by != "" {
		r.balancers.Told(by, why == "", time.Now())
	}
	return why
}

// status returns the state of the role for the API.
func (r *roleDriver) status() *api.Primary {
	answer, v := r.answer.Load(), r.member.View()
	p := &api.Primary{Term: v.Served.Number, Candidates: v.Fit, NotWritable: answer.WhyNotWritable(nil)}
	if v.Stage == election.Serving {
		p.Node = v.Node
		return p
	}
	p.Why, p.Remedy = answer.Why, answer.Remedy
	if !answer.VacantSince.IsZero() {
		p.Vacant = api.Duration(max(time.Since(answer.VacantSince).Round(time.Millisecond), time.Millisecond))
	}
	return p
}

// Switchover handles the API request to make another node the primary.
func (r *roleDriver) Switchover(ctx context.Context, req api.SwitchoverRequest) (api.Switched, error) {
	switch _, known := r.cfg.Node(req.Node); {
	case req.Node != "" && !known:
		return api.Switched{}, commandFault("node_unknown", "name one of "+strings.Join(r.cfg.Names(), ", "),
			"node %q is not in the configuration file of cluster %s", req.Node, r.cfg.Cluster)
	case req.Force && req.Node == "":
		return api.Switched{}, commandFault("bad_request", "name the node that should become the primary", "`force` needs a node")
	case !req.DryRun:
		r.log.Info("switchover is requested", "to", req.Node, "force", req.Force, "by", req.By, "reason", req.Reason)
	}
	ctx, cancel := context.WithTimeout(ctx, role.RequestLimit+time.Second)
	defer cancel()
	select {
	case got := <-r.inbox.ask(role.Request{To: req.Node, Force: req.Force, DryRun: req.DryRun}):
		return api.Switched{From: got.From, To: got.To, Paused: api.Duration(got.Paused), MayLose: got.MayLose, DryRun: req.DryRun}, got.Err
	case <-ctx.Done():
		return api.Switched{}, commandFault("no_primary", "see `healer status` for its outcome", "the switchover is still running")
	}
}

// awaitMoved waits until the given node is no longer the primary and, if another node can take over, that one serves. If nobody
// uses the primary, it waits a second at most.
func (r *roleDriver) awaitMoved(ctx context.Context, node string) {
	limit := time.Second
	if r.onlyPrimaryWrites() || r.balancers.Any(time.Now()) {
		limit = role.RequestLimit
	}
	signal(r.inbox.due)
	until(ctx, limit, func() bool {
		v := r.member.View()
		others := slices.ContainsFunc(v.Fit, func(n string) bool { return n != node })
		return v.Node != node && (v.Stage == election.Serving || !others || v.Served.Node != node)
	})
}

// schemaReplicated waits for a node's schema changes to reach the others, for as long as schedule.Exclusions allows the waiting
// work, and reports whether they did. It does not wait if no clients depend on the primary.
func (r *roleDriver) schemaReplicated(ctx context.Context, node string, waiting schedule.Work) bool {
	ctx, cancel := context.WithTimeout(ctx, schedule.MaxWait(waiting, schedule.SchemaAhead))
	defer cancel()
	hasClients := r.onlyPrimaryWrites() || r.balancers.Follow(time.Now())
	return !hasClients || r.jobs().schemaSync.awaitSchemasReplicated(ctx, []string{node})
}

// finishSchemaChange delays the shutdown of the primary's agent while the primary's schema changes are being applied elsewhere.
// No agent replicates the schema changes of a node whose agent has left, and the successor would wait for them in vain.
func (r *roleDriver) finishSchemaChange(ctx context.Context) {
	v := r.member.View()
	if v.Win != 0 && len(v.Fit) > 1 && !r.schemaReplicated(context.WithoutCancel(ctx), r.node, schedule.Shutdown) {
		r.log.Warn("this agent is stopping although a schema change made on the primary has not reached all nodes")
	}
}

// until polls holds, which must not do I/O, until it is true or the limit has passed.
func until(ctx context.Context, limit time.Duration, holds func() bool) {
	for end := time.Now().Add(limit); !holds(); {
		if time.Now().After(end) || postgres.Pause(ctx, pollEvery) != nil {
			return
		}
	}
}
