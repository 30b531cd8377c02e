package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"healer/api"
	"healer/control"
	"healer/detector"
	"healer/detector/gossip"
	"healer/events"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/planner"
)

// role answers load balancers, and does what the election asks of this agent's node.
type role struct {
	*env
	control  *control.Store
	reporter *reporter
	member   *primary.Member
	// gossip and writable are set by connect.
	gossip   *gossip.Gossip
	writable *writable

	balancers primary.Balancers
	// due makes lead look anew, and moving is taken for a handover.
	due, moving chan struct{}
	// forcedAt is when an operator last let this node serve as it is; nil if never.
	forcedAt atomic.Pointer[time.Time]
	stopping atomic.Bool
	// announced is the latest term that is known to have served.
	announced atomic.Pointer[election.Term]
}

// lease is how long a vote for the primary lasts.
func (e *env) lease() time.Duration {
	return max(e.cfg.Detection.EvidenceTTL, e.cfg.Detection.SilentAfter)
}

// succession has all nodes in the order in which they get the role.
func (r *role) succession() []string {
	order := slices.Clone(r.cfg.Primary.Prefer)
	for _, n := range r.cfg.Nodes {
		if !slices.Contains(order, n.Name) {
			order = append(order, n.Name)
		}
	}
	return order
}

// openRole prepares the agent's part in the election, which gossip needs from its start.
func (a *Agent) openRole(context.Context, Options) error {
	path, d := a.dir.file("primary.json"), a.cfg.Detection
	var saved election.Memory
	if err := readJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.log.Warn("the last vote for the primary cannot be read: this agent goes on without it", "error", err)
		saved = election.Memory{}
	}
	r := &role{
		env: a.env, control: a.control, reporter: a.reporter,
		due: make(chan struct{}, 1), moving: make(chan struct{}, 1),
	}
	r.announced.Store(&saved.Served)
	r.member = primary.NewMember(primary.Options{
		Rules:    election.Rules{Self: a.node, Nodes: r.succession(), Witnesses: a.cfg.WitnessNames(), Lease: r.lease(), Grace: d.StartupGrace},
		Interval: d.ProbeInterval, Saved: saved, Save: func(m election.Memory) error { return writeJSON(path, m) },
		Sense: r.sense, Send: func() { r.gossip.SendBallot() }, Refuses: r.refuses, Log: a.log,
	})
	a.role = r
	return nil
}

// connectRole connects it with the parts that were opened since.
func (a *Agent) connectRole(context.Context, Options) error {
	a.role.gossip = a.gossip
	observing := func() *observer { return a.working.Load().jobs.observer }
	a.role.writable = newWritable(a.env, observing, a.dir.file("caught-up.json"), a.role.member.Wake)
	return nil
}

// startRole starts its loops. They outlive ctx, because an agent that is stopped hands the role over first.
func (a *Agent) startRole(ctx context.Context, _ Options) error {
	r := a.role
	loops := make([]task, 3)
	ctx = context.WithoutCancel(ctx)
	loops[0].start(ctx, r.member.Run)
	if !a.witness {
		loops[1].start(ctx, r.writable.follow)
		loops[2].start(ctx, r.lead)
	}
	a.onClose("role", func(ctx context.Context) error {
		r.leave(ctx)
		for i := range loops {
			loops[i].stop()
		}
		return nil
	})
	return nil
}

func (r *role) maintained() bool {
	_, on := r.control.Get(control.Maintenance, r.node, time.Now())
	return on
}

// whyNotWritable is empty if the node takes writes. A primary's maintenance begins when it has handed the role over.
func (r *role) whyNotWritable(s primary.Sight, v election.View) string {
	if v.Win == 0 && r.maintained() {
		return "it is under maintenance"
	}
	return r.writable.whyNot(s)
}

func (r *role) sense() (election.Senses, []string) {
	s, v := r.writable.sight(), r.member.View()
	if v.Win != 0 && r.maintained() {
		r.lookAgain()
	}
	senses := election.Senses{Fit: !r.stopping.Load() && r.whyNotWritable(s, v) == "", Down: s.Down()}
	if r.cfg.Primary.WaitForLease {
		return senses, nil
	}
	return senses, s.Dead()
}

func (r *role) refuses(ctx context.Context, node string) bool {
	return errors.Is(r.gossip.Tell(ctx, node, nil), detector.ErrAgentGone)
}

func (r *role) lookAgain() {
	select {
	case r.due <- struct{}{}:
	default:
	}
}

// Check answers /writable and /primary: why the node is not for the clients of a load balancer, or empty.
func (r *role) Check(by string, asPrimary bool, maxLag *uint64) string {
	why := r.whyNotWritable(r.writable.sight(), r.member.View())
	if why == "" && maxLag != nil {
		why = r.writable.lagging(*maxLag)
	}
	if why != "" {
		why = r.node + " is not writable: " + why
	}
	if !asPrimary {
		return why
	}
	// The lease is looked at last, so that the answer is as young as it can be.
	switch v := r.member.View(); {
	case why != "":
	case v.Stage != election.Serving:
		why, _ = r.vacancy(v)
		why = "there is no primary: " + why
	case v.Node != r.node:
		why = "the primary is " + v.Node
	}
	r.balancers.Told(by, why == "", time.Now())
	return why
}

// vacancy says why there is no primary, and what to do about it.
func (r *role) vacancy(v election.View) (why, remedy string) {
	switch {
	case v.Stage == election.Elected && v.Why != "":
		return v.Node + " is elected, but " + v.Why,
			"wait, or mend what the status shows; to go on without those transactions: healer switchover --to " + v.Node + " --force --dry-run"
	case v.Stage == election.Elected:
		return v.Node + " is elected, and takes over", "wait a moment"
	case v.Voters < v.Needed:
		remedy = "start or upgrade the other agents"
		if len(r.cfg.Members()) == 2 {
			remedy = "start or upgrade the other agent; two nodes need a witness to have a primary while one is down"
		}
		return fmt.Sprintf("%d of %d members vote, %d needed", v.Voters, len(r.cfg.Members()), v.Needed), remedy
	case len(v.Fit) == 0:
		return "no node is writable", "ask each agent why: GET /writable"
	case r.member.Unsaved() != nil:
		return "the agent of " + r.node + " cannot save its vote", "see that the agent can write to its data directory"
	}
	return "an election is under way", "wait a few seconds"
}

// status is the role as the API shows it.
func (r *role) status() *api.Primary {
	v := r.member.View()
	p := &api.Primary{Term: v.Served.Number, Candidates: v.Fit, NotWritable: r.whyNotWritable(r.writable.sight(), v)}
	if v.Stage == election.Serving {
		p.Node = v.Node
	} else {
		p.Why, p.Remedy = r.vacancy(v)
	}
	return p
}

// lead does what follows from holding the role, until ctx ends.
func (r *role) lead(ctx context.Context) {
	var succeeding, leaving task
	defer succeeding.stop()
	defer leaving.stop()
	for win := uint64(0); ; {
		changed, v := r.member.Changed(), r.member.View()
		if v.Win != win {
			succeeding.stop()
			if win = v.Win; len(v.Owed) > 0 {
				succeeding.start(ctx, func(ctx context.Context) { r.succeed(ctx, v) })
			}
		}
		r.announce(v)
		switch {
		case v.Win == 0:
		case r.maintained() && !leaving.running():
			leaving.start(ctx, func(ctx context.Context) { r.resign(ctx, "it is under maintenance") })
		case r.forced() && len(v.Owed) > 0:
			succeeding.stop()
			r.member.Do(func(e *election.Election) {
				e.Serve(v.Win)
				e.Settle(v.Win)
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-r.due:
		}
	}
}

// announce publishes that this node has become the primary.
func (r *role) announce(v election.View) {
	was := r.announced.Swap(&v.Served)
	if v.Served.Node != r.node || was.Node == r.node {
		return
	}
	r.log.Info("this node is the primary", "term", v.Served.Number, "previous", was.Node)
	r.reporter.report(
		events.Fact{Cluster: r.cfg.Cluster, Kind: events.PrimaryChanged, Node: r.node, Detail: []string{strconv.FormatUint(v.Served.Number, 10)}},
		events.NewPrimary{Node: r.node, Previous: was.Node, Term: v.Served.Number, Forced: r.forced()})
}

// succeed lets the elected node serve once it has the transactions of its predecessors, unless a better one
// turns up meanwhile.
func (r *role) succeed(ctx context.Context, v election.View) {
	began := time.Now()
	_, err := r.writable.await(ctx, func(planner.World) []string { return v.Owed }, func(w planner.World, why string) {
		r.member.Do(func(e *election.Election) { e.Explain(v.Win, why) })
		if other := r.better(w, v.Owed, time.Since(began)); other != "" {
			r.log.Info("the role of the primary goes to a node that is further", "node", other, "why", why)
			r.member.Do(func(e *election.Election) { e.Yield(other, time.Now()) })
		}
	})
	if err != nil {
		return
	}
	r.member.Do(func(e *election.Election) { e.Serve(v.Win) })
	r.log.Info("this node has caught up with earlier primaries", "nodes", strings.Join(v.Owed, ","), "took", time.Since(began))
	for served := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-r.writable.observer().view.newer():
		}
		if r.spread(v.Owed, served) {
			r.member.Do(func(e *election.Election) { e.Settle(v.Win) })
			return
		}
	}
}

// better returns a node that is further with the origins than this one, and should have the role instead; empty if
// none should. One that could serve at once after a loss gets it at once, unless the file prefers this one.
func (r *role) better(w planner.World, origins []string, waited time.Duration) string {
	other := primary.Ahead(w, r.node, origins, r.member.View().Fit)
	if other == "" || waited >= 2*r.lease() {
		return other
	}
	ready := primary.Lacks(w, other, origins)
	if ready.Why != "" || len(ready.Live) > 0 || slices.Contains(origins, other) || slices.Contains(r.cfg.Primary.Prefer, r.node) {
		return ""
	}
	return other
}

// spread reports whether every live node has what the origins had written by that time. One that is not
// live has to catch up before it is writable again.
func (r *role) spread(origins []string, by time.Time) bool {
	o := r.writable.observer()
	w := o.last()
	return !slices.ContainsFunc(r.peers(), func(peer string) bool {
		lack := primary.Lacks(w, peer, slices.DeleteFunc(slices.Clone(origins), func(n string) bool { return n == peer }))
		late := slices.ContainsFunc(lack.Live, func(origin string) bool {
			lag, known := o.lags.of(origin, peer)
			return !known || o.view.observedAt().Add(-lag).Before(by.Add(activePause))
		})
		return w.State(peer) != planner.StateFailed && (lack.Why != "" || late)
	})
}
