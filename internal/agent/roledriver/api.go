package roledriver

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/api"
	"healer/internal/agent/orders"
	"healer/internal/agent/schedule"
	"healer/internal/codes"
	"healer/internal/concurrent/beat"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/primary/role"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/topology"
)

// pollEvery is the shortest interval at which a request polls while it waits for the role.
const pollEvery = 10 * time.Millisecond

// Said records whether a load balancer has reported, with its health check, that it considers another node up.
func (r *Driver) Said(by string, elsewhere bool) { r.balancers.Said(by, elsewhere) }

// Check answers the health checks /writable and /primary. It returns why a load balancer should not send clients to
// this node; empty if it should.
func (r *Driver) Check(by string, asPrimary bool, maxLag *uint64) string {
	answer := *r.answer.Load()
	if !asPrimary {
		answer.NotWritable = answer.WhyNotWritable(r.observer().Sight().Failed())
	}
	if answer.NotWritable == "" && maxLag != nil {
		if lag, origin := primary.Lag(r.View.Observation(), r.Node); lag > *maxLag {
			answer.NotWritable = fmt.Sprintf("it is %d bytes behind %s", lag, origin)
		}
	}
	if !asPrimary && answer.NotWritable == "" {
		return ""
	}
	why := answer.NotPrimary(r.Node, r.member.View())
	if asPrimary && by != "" {
		r.balancers.Told(by, why == "", time.Now())
	}
	return why
}

// Primary returns the node that is elected; empty if there is none.
func (r *Driver) Primary() string { return r.member.View().Node }

// Leads reports whether this node serves as the primary, even if it refuses clients for the moment, and its term is the
// latest on the servers.
func (r *Driver) Leads(obs topology.Observation) bool {
	answer := *r.answer.Load()
	answer.NotWritable = ""
	return answer.NotPrimary(r.Node, r.member.View()) == "" && slices.Equal(term.Latest(obs), []string{r.Node})
}

// Findings returns the problems that the role has found.
func (r *Driver) Findings() []topology.Finding { return r.answer.Load().Findings }

// Status returns the state of the role for the API.
func (r *Driver) Status() *api.Primary {
	answer := r.answer.Load()
	v := r.member.View()
	p := &api.Primary{Term: v.Served.Number, Candidates: v.Fit, NotWritable: answer.WhyNotWritable(nil)}
	if v.Stage == election.Serving {
		p.Node = v.Node
		return p
	}
	p.Why = answer.Why
	p.Remedy = answer.Remedy
	if !answer.VacantSince.IsZero() {
		p.Vacant = api.Duration(max(time.Since(answer.VacantSince).Round(time.Millisecond), time.Millisecond))
	}
	return p
}

// Switchover handles the API request to make another node the primary.
func (r *Driver) Switchover(ctx context.Context, req api.SwitchoverRequest) (api.Switched, error) {
	switch _, known := r.config().Node(req.Node); {
	case req.Node != "" && !known:
		return api.Switched{}, orders.UnknownNode(r.config(), req.Node)
	case req.Force && req.Node == "":
		return api.Switched{}, codes.New("bad_request").Remedy("name the node that should become the primary").
			Errorf("`force` needs a node")
	case !req.DryRun:
		r.Log.Info("switchover is requested", "to", req.Node, "force", req.Force, "by", req.By, "reason", req.Reason)
	}
	ctx, cancel := context.WithTimeout(ctx, role.RequestLimit+time.Second)
	defer cancel()
	select {
	case got := <-r.inbox.ask(role.Request{To: req.Node, Force: req.Force, DryRun: req.DryRun}):
		return api.Switched{
			From: got.From, To: got.To, Paused: api.Duration(got.Paused), MayLose: got.MayLose, DryRun: req.DryRun,
		}, got.Err
	case <-ctx.Done():
		return api.Switched{}, codes.New("no_primary").Remedy("see `healer status` for its outcome").
			Errorf("the switchover is still running")
	}
}

// AwaitMoved waits until the given node is no longer the primary and, if another node can take over, that one serves.
// If nobody uses the primary, it waits a second at most.
func (r *Driver) AwaitMoved(ctx context.Context, node string) {
	limit := time.Second
	if r.oneWriter() || r.balancers.Any(time.Now()) {
		limit = role.RequestLimit
	}
	beat.Signal(r.inbox.due)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	until(ctx, func() bool {
		v := r.member.View()
		others := slices.ContainsFunc(v.Fit, func(n string) bool { return n != node })
		settled := v.Stage == election.Serving || !others || v.Served.Node != node
		return v.Node != node && settled
	})
}

// SchemaReplicated waits for a node's schema changes to reach the others, for as long as schedule.Exclusions allows the
// waiting work, and reports whether they did. It does not wait if no clients depend on the primary.
func (r *Driver) SchemaReplicated(ctx context.Context, node string, waiting schedule.Work) bool {
	ctx, cancel := context.WithTimeout(ctx, schedule.MaxWait(waiting, schedule.SchemaAhead))
	defer cancel()
	hasClients := r.oneWriter() || r.balancers.Follow(time.Now())
	return !hasClients || r.work.Load().AwaitSchemas(ctx, []string{node})
}

// FinishSchemaChange delays the shutdown of the primary's agent while the primary's schema changes are being applied
// elsewhere. No agent replicates the schema changes of a node whose agent has left, and the successor would wait for
// them in vain.
func (r *Driver) FinishSchemaChange(ctx context.Context) error {
	v := r.member.View()
	if v.Win != 0 && len(v.Fit) > 1 && !r.SchemaReplicated(context.WithoutCancel(ctx), r.Node, schedule.Shutdown) {
		r.Log.Warn("this agent is stopping although a schema change made on the primary has not reached all nodes")
	}
	return nil
}

// until polls holds, which must not do I/O, until it is true or ctx ends.
func until(ctx context.Context, holds func() bool) {
	for !holds() {
		if postgres.Pause(ctx, pollEvery) != nil {
			return
		}
	}
}
