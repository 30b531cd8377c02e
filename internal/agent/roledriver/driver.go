// Package roledriver takes part in the election of the primary, carries out what package role decides, and answers load
// balancers.
package roledriver

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/detector"
	"healer/detector/gossip"
	"healer/internal/agent/datadir"
	"healer/internal/agent/facts"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/internal/agent/publish"
	"healer/internal/data/carry/receiver"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/sequences"
	"healer/internal/data/server/access"
	"healer/internal/file/disk"
	"healer/internal/primary"
	"healer/internal/primary/role"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Work is what the driver needs of the parts that a reload replaces. The driver itself keeps running.
type Work struct {
	Config   *config.Config
	Observer *observe.Observer
	Facts    *facts.Facts
	Repairs  *repairs.Gate
	// InheritRoles gives this node the latest database roles. live are the earlier primaries that are still in the
	// mesh.
	InheritRoles func(ctx context.Context, live []string)
	// AwaitSchemas waits until the schema changes of those nodes have reached the others; false if ctx ends first.
	AwaitSchemas func(ctx context.Context, nodes []string) bool
	// CompareKeyless has the tables without a key compared.
	CompareKeyless func(context.Context) error
}

// Driver connects the state machine of package role with the election, the servers and the API. It decides nothing.
type Driver struct {
	Node     string
	Witness  bool
	Engine   *engine.Engine
	Servers  map[string]*postgres.Server
	Memory   *memory.Memory
	View     *observe.View
	Passes   *observe.Passes
	Reporter *publish.Reporter
	Log      *slog.Logger
	// Gossip and Detector are opened with the member that Open returns. They must be set before Start.
	Gossip   *gossip.Gossip
	Detector *detector.Detector

	work         atomic.Pointer[Work]
	member       *primary.Member
	stop         context.CancelFunc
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

// Open reads what the role has saved, and returns the agent's member of the election, whose ballots gossip has to
// carry.
func (r *Driver) Open(c *config.Config, dir *datadir.Dir) *primary.Member {
	r.Use(Work{Config: c})
	r.running = map[uint64]runningAction{}
	r.failing = map[string]bool{}
	r.inbox = inbox{due: make(chan struct{}, 1), replies: map[uint64]chan role.Reply{}}
	r.sequences = sequences.NewFollower(r.Node, r.Servers, r.oneWriter()).WithHistory(r.Engine)
	r.stores = &receiver.Stores{
		Dir: dir.File("stores"), Free: disk.Free, Node: r.Node, Servers: r.Servers, Engine: r.Engine,
	}
	if !r.oneWriter() {
		r.stores.CatchUp = r.catchUp
	}
	r.switches = map[string]*access.Switch{}
	for _, node := range c.Names() {
		r.switches[node] = r.server(node).Switch()
	}
	r.answer.Store(&role.Answer{
		NotWritable: "its agent is starting", Why: "this agent is starting", Remedy: "wait a moment",
	})
	votes := r.openMember(c, dir.File("primary.json"))
	saved := role.Saved{Served: votes.Served}
	r.caughtUpFile = dir.File("caught-up.json")
	if datadir.ReadJSON(r.caughtUpFile, &saved.CaughtUp) != nil {
		saved.CaughtUp = &topology.Identity{} // no server has caught up
	}
	r.machine = role.New(r.Node, saved, observe.Lease(c.Detection), time.Now())
	return r.member
}

// Use sets the current work. It must be called before Start, and before the API is served.
func (r *Driver) Use(w Work) { r.work.Store(&w) }

// Start starts the election and the driver. They outlive ctx, because a stopping agent first has to hand over the role.
func (r *Driver) Start(ctx context.Context) {
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
	r.acting.Go(func() { r.member.Run(ctx) })
	r.acting.Go(func() { r.run(ctx) })
}

// Stop tries to hand over the role until ctx ends. The servers then stay as they are, so stopping the last agents never
// makes the primary read-only.
func (r *Driver) Stop(ctx context.Context) error {
	r.inbox.change(func() { r.inbox.stopping = true })
	until(ctx, func() bool { return r.answer.Load().Left })
	r.Gossip.SendBallot()
	r.stop()
	r.acting.Wait()
	for _, s := range r.switches {
		s.Close()
	}
	return nil
}

func (r *Driver) observer() *observe.Observer { return r.work.Load().Observer }

func (r *Driver) config() *config.Config { return r.work.Load().Config }

func (r *Driver) oneWriter() bool { return r.config().Writers == config.WritersPrimary }

func (r *Driver) server(node string) access.Server {
	n, _ := r.config().Node(node)
	return access.New(r.Servers[node], n.DSN)
}

// run steps the role whenever one of its inputs may have changed, until ctx ends.
func (r *Driver) run(ctx context.Context) {
	verdicts := r.Detector.Watch(ctx)
	for ctx.Err() == nil {
		elected := r.member.Changed()
		observed := r.View.Newer()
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
		case <-time.After(min(time.Until(answer.Wake), r.config().Detection.ProbeInterval)):
		}
	}
}

// publish passes an answer on to the API, the election and the log.
func (r *Driver) publish(answer role.Answer) {
	was := r.answer.Swap(&answer)
	if was.Fit != answer.Fit {
		r.Log.Info("this node's eligibility to be the primary has changed",
			"candidate", answer.Fit, "why", answer.NotWritable)
		r.member.Wake()
	}
	if (was.Lacks == "") != (answer.Lacks == "") {
		r.Log.Info("the answer of /writable has changed", "up_to_date", answer.Lacks == "", "why", answer.Lacks)
	}
	for _, reply := range answer.Replies {
		r.inbox.reply(reply)
	}
	for _, f := range answer.Findings {
		if !slices.ContainsFunc(was.Findings, func(old topology.Finding) bool { return old.Code == f.Code }) {
			r.Log.Error(f.Detail, "remedy", f.Remedy)
		}
	}
}
