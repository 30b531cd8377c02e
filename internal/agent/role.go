package agent

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/detector/gossip"
	"healer/internal/agent/schedule"
	"healer/internal/data/carry/receiver"
	"healer/internal/data/sequences"
	"healer/internal/data/server/access"
	"healer/internal/file/disk"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/primary/role"
	"healer/internal/workflow/linkheal"
	"healer/topology"
)

// roleDriver connects the state machine of package role with the election, the servers and the API. It decides nothing.
type roleDriver struct {
	*env
	reporter *reporter
	passes   *passes
	member   *primary.Member
	// These are set by connectRole. jobs returns the current jobs, which a reload may replace.
	gossip *gossip.Gossip
	jobs   func() *jobs

	balancers    primary.Balancers
	sequences    *sequences.Follower
	switches     map[string]*access.Switch
	caughtUpFile string
	stores       *receiver.Stores

	// machine, running and failing are used only by run. failing has the actions whose last attempt has failed.
	machine *role.Role
	running map[uint64]runningAction
	failing map[string]bool
	acting  sync.WaitGroup

	inbox  inbox
	answer atomic.Pointer[role.Answer]
}

// inbox collects what arrives between two steps of the role.
type inbox struct {
	// A signal on due asks for a step.
	due chan struct{}

	mu       sync.Mutex
	requests []role.Request
	results  []role.Result
	stopping bool
	// replies has a channel for each request that is open.
	replies map[uint64]chan role.Reply
	lastID  uint64
}

// change runs f with the inbox locked, and asks for a step.
func (b *inbox) change(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
	signal(b.due)
}

func (b *inbox) take() role.Input {
	b.mu.Lock()
	defer b.mu.Unlock()
	in := role.Input{Requests: b.requests, Results: b.results, Stopping: b.stopping}
	b.requests, b.results = nil, nil
	return in
}

func (b *inbox) ask(req role.Request) <-chan role.Reply {
	reply := make(chan role.Reply, 1)
	b.change(func() {
		b.lastID++
		req.ID = b.lastID
		b.replies[req.ID] = reply
		b.requests = append(b.requests, req)
	})
	return reply
}

func (b *inbox) reply(r role.Reply) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replies[r.ID] <- r
	delete(b.replies, r.ID)
}

// openRole creates the agent's member of the election. It runs before gossip starts, because gossip carries the ballots.
func (a *Agent) openRole(context.Context, Options) error {
	path, d := a.dir.file("primary.json"), a.cfg.Detection
	var saved election.Memory
	if err := readJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.log.Warn("cannot read this agent's last vote in the election of the primary; continuing without it", "error", err)
		saved = election.Memory{}
	}
	r := &roleDriver{
		env: a.env, reporter: a.reporter, passes: a.passes, caughtUpFile: a.dir.file("caught-up.json"),
		sequences: sequences.NewFollower(a.node, a.servers, a.onlyPrimaryWrites()).WithHistory(a.engine),
		switches:  map[string]*access.Switch{}, running: map[uint64]runningAction{}, failing: map[string]bool{},
		stores: &receiver.Stores{Dir: a.dir.file("stores"), Free: disk.Free, Node: a.node, Servers: a.servers, Engine: a.engine},
		inbox:  inbox{due: make(chan struct{}, 1), replies: map[uint64]chan role.Reply{}},
	}
	if !a.onlyPrimaryWrites() {
		r.stores.CatchUp = r.catchUp
	}
	for _, node := range a.cfg.Names() {
		r.switches[node] = a.server(node).Switch()
	}
	r.answer.Store(&role.Answer{NotWritable: "its agent is starting", Why: "this agent is starting", Remedy: "wait a moment"})
	r.member = primary.NewMember(primary.Options{
		Rules: election.Rules{
			Self: a.node, Nodes: r.nodesByPreference(), Witnesses: a.cfg.WitnessNames(),
			Lease: r.lease(), Grace: d.StartupGrace, AllWrite: !a.onlyPrimaryWrites(),
		},
		Interval: d.ProbeInterval, Saved: saved, Save: func(m election.Memory) error { return writeJSON(path, m) },
		Sense: r.sense, Send: func() { r.gossip.SendBallot() }, Refuses: r.agentGone, Stopped: r.stopped, Log: a.log,
	})
	caughtUp := new(topology.Identity)
	if errors.Is(readJSON(r.caughtUpFile, caughtUp), fs.ErrNotExist) {
		caughtUp = nil
	}
	r.machine = role.New(a.node, role.Saved{Served: saved.Served, CaughtUp: caughtUp}, r.lease(), time.Now())
	a.role = r
	return nil
}

// connectRole connects the role with the components that were opened after it.
func (a *Agent) connectRole(context.Context, Options) error {
	a.role.gossip = a.gossip
	a.role.jobs = func() *jobs { return a.working.Load().jobs }
	return nil
}

// startRole starts the election and the driver. They keep running after ctx has ended, because a stopping agent first has to hand
// over the role. The servers stay as they are then, so stopping the last agents never makes the primary read-only.
func (a *Agent) startRole(ctx context.Context, _ Options) error {
	r := a.role
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	r.acting.Go(func() { r.member.Run(ctx) })
	r.acting.Go(func() { r.run(ctx) })
	a.onClose("role", func(ctx context.Context) error {
		r.inbox.change(func() { r.inbox.stopping = true })
		until(ctx, stopLimit, func() bool { return r.answer.Load().Left })
		r.gossip.SendBallot()
		stop()
		r.acting.Wait()
		for _, s := range r.switches {
			s.Close()
		}
		return nil
	})
	a.onClose("deployment", func(ctx context.Context) error { r.finishSchemaChange(ctx); return nil })
	return nil
}

func (r *roleDriver) observer() *observer { return r.jobs().observer }

// run steps the role whenever one of its inputs may have changed, until ctx ends.
func (r *roleDriver) run(ctx context.Context) {
	verdicts := r.observer().detector.Watch(ctx)
	for ctx.Err() == nil {
		elected, observed := r.member.Changed(), r.observer().view.newer()
		in := r.input()
		for _, res := range in.Results {
			r.conclude(res)
		}
		answer, actions := r.machine.Step(in)
		for _, a := range actions {
			r.dispatch(ctx, a)
		}
		r.publish(answer)
		select {
		case <-ctx.Done():
		case <-elected:
		case <-observed:
		case <-verdicts:
		case <-r.inbox.due:
		case <-time.After(min(time.Until(answer.Wake), r.cfg.Detection.ProbeInterval)):
		}
	}
}

// input reads the results first and the clock last, so that nothing in it is later than Now.
func (r *roleDriver) input() role.Input {
	in, o := r.inbox.take(), r.observer()
	obs, began := o.view.fresh()
	in.World, in.ReadAt = o.world(obs), began
	in.SchemaStopsLinks = slices.ContainsFunc(in.World.Flows.Stopped(), func(f topology.Flow) bool {
		unapplied := f.Cause.Kind == topology.CauseApplyError && in.World.Now.Sub(f.Since) >= applyTurn
		return f.Provider == r.node && !linkheal.Outdated(f) && (f.Cause.Kind == topology.CauseSchema || unapplied)
	})
	in.MissTables = o.facts.missingTables()
	s := o.sight()
	in.Probes = role.Probes{Server: s.Server(), Unwell: s.Unwell(), Absent: s.Absent(), Unanswered: s.Unanswered()}
	in.Policy, in.Busy = r.policy(o.cfg), r.stores.Busy()
	in.View, in.VoteUnsaved = r.member.View(), r.member.Unsaved() != nil
	in.Unrecorded = o.facts.unrecording(in.World.Now, in.Policy.OneWriter)
	in.Now = time.Now()
	b := &r.balancers
	in.Balancers = role.Balancers{Any: b.Any(in.Now), Follow: b.Follow(in.Now), Elsewhere: b.Elsewhere(in.Now), Misled: b.Misled(in.Now)}
	return in
}

// policy takes what a reload can change from the current configuration.
func (r *roleDriver) policy(current *config.Config) role.Policy {
	return role.Policy{
		OneWriter: r.onlyPrimaryWrites(), Quorum: current.Commit == config.CommitQuorum,
		Receivers:    current.Schema.Triggers && current.Schema.Heal == config.HealSchema && current.Mode == config.ModeAuto,
		EndsSessions: r.onlyPrimaryWrites() || current.Profile == config.HandsOff && current.Mode == config.ModeAuto,
		Witness:      r.witness, Preferred: slices.Contains(r.cfg.Primary.Prefer, r.node),
		Members: len(r.cfg.Members()), Lease: r.lease(), Drain: r.cfg.Primary.Drain,
		TakeoverSchemaWait: schedule.MaxWait(schedule.Succession, schedule.SchemaAhead),
		HandoverSchemaWait: schedule.MaxWait(schedule.Handover, schedule.SchemaAhead),
	}
}

// publish passes an answer on to the API, the election and the log.
func (r *roleDriver) publish(answer role.Answer) {
	was := r.answer.Swap(&answer)
	if was.Fit != answer.Fit {
		r.log.Info("this node's eligibility to be the primary has changed", "candidate", answer.Fit, "why", answer.NotWritable)
		r.member.Wake()
	}
	if (was.Lacks == "") != (answer.Lacks == "") {
		r.log.Info("the answer of /writable has changed", "up_to_date", answer.Lacks == "", "why", answer.Lacks)
	}
	for _, reply := range answer.Replies {
		r.inbox.reply(reply)
	}
	for _, f := range answer.Findings {
		if !slices.ContainsFunc(was.Findings, func(old topology.Finding) bool { return old.Code == f.Code }) {
			r.log.Error(f.Detail, "remedy", f.Remedy)
		}
	}
}
