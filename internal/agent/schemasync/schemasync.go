// Package schemasync brings schema changes that were not recorded to the other nodes.
package schemasync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/drift"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// ddlQuietPeriod is how long after the last change of a schema the DDL counts as ongoing; see schedule.OngoingDDL.
	ddlQuietPeriod = 2 * time.Second
	// marksEvery is how often a node's marks (the records of unfinished schema work on its server) are read again while
	// it has any, because another agent may have removed them.
	marksEvery = 5 * time.Second
)

// Scheduler is the part of reconcile.Scheduler that plans for schema changes need.
type Scheduler interface {
	Acts() bool
	Refuse(planner.Plan, *planner.Refusal)
	ForSchemaPlans(planner.World) planner.World
	RunSchemaPlan(context.Context, planner.World, schemachange.Planned, agreed.Question) (healed bool)
	SchemasCopied()
	SetSchemaCurrent(nodes []string)
}

// Loop remembers the schema that the nodes last agreed on, and runs the plans that apply one node's schema changes on
// the others. It has its own loop, because a recovery or a rejoin may be waiting for such a change.
type Loop struct {
	Config    *config.Config
	Witness   bool
	Servers   map[string]*postgres.Server
	Table     *schedule.Table
	Passes    *observe.Passes
	Snapshot  func() planner.World
	Log       *slog.Logger
	Scheduler Scheduler
	Schemas   *drift.Watcher
	Finder    linkheal.Finder
	// Primary returns the current primary; empty if there is none.
	Primary func() string
	// Note is periodic.Runner.Note.
	Note func(job string, err error)

	file   string
	agreed *agreed.Memory

	// read has the schema as last read from each node that may receive schema changes. question and decision are the
	// last input and result of agreed.Decide.
	read     map[string]checked
	question agreed.Question
	decision agreed.Decision
	// filtered is that decision without the changes recorded by event triggers. It is nil until those are known.
	filtered *filteredDecision
	// changed is when a schema change was last seen. waiting is since when a plan has been ready to run; zero if none
	// is.
	changed, waiting time.Time

	progress schemaProgress
	// A signal on stale makes the loop read the schemas immediately.
	stale chan struct{}
}

// checked is a cached reading of a node. It is valid while the node's schema hash and server identity still match
// state.
type checked struct {
	agreed.Reading
	state string
	at    time.Time
}

// Open reads the agreed schema from the data directory. It must be called once the exported fields are set.
func (d *Loop) Open(dataDir string) {
	d.file = agreed.File(dataDir)
	d.stale = make(chan struct{}, 1)
	var err error
	d.agreed, err = agreed.Open(d.file)
	if err != nil {
		d.Log.Warn("cannot read the last schema that the nodes had in common, "+
			"so schema differences that exist now are not fixed automatically", "error", err)
	}
}

// Run makes a pass after each observation and each schema change, until ctx ends.
func (d *Loop) Run(ctx context.Context, newer func() <-chan struct{}) {
	for {
		var soon <-chan time.Time
		if d.pass(ctx) {
			soon = time.After(observe.ActivePause / 2)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.Schemas.Changed():
		case <-newer():
		case <-soon:
		case <-d.stale:
			d.Schemas.Refresh(ctx)
		}
	}
}

// pass is one iteration of the schema loop. It makes the schema plans and runs the first one that is due. It returns
// true if the next pass should follow shortly, without waiting for a new observation.
func (d *Loop) pass(ctx context.Context) (soon bool) {
	w := d.Snapshot()
	if d.Schemas.Settling() && len(w.Flows.Stopped()) == 0 {
		return true
	}
	if !d.learn(ctx, w) {
		d.Schemas.Refresh(ctx)
		if !d.learn(ctx, w) {
			return true
		}
	}
	decision, known := d.unrecorded(ctx, w)
	plans := d.plans(w, decision)
	d.noteProgress(plans, known)
	wanted := slices.ContainsFunc(plans, func(p schemachange.Planned) bool { return p.Run })
	if known && !wanted {
		d.Scheduler.SchemasCopied()
	}
	if !wanted {
		d.waiting = time.Time{}
	} else if d.waiting.IsZero() {
		d.waiting = w.Now
	}
	ongoing := len(plans) > 0 && w.Now.Sub(d.changed) < ddlQuietPeriod
	if ongoing && (!wanted || d.yields(schedule.OngoingDDL, w.Now)) {
		return true
	}
	hasTargets := wanted && len(plans[0].Work.Targets) > 0
	if hasTargets && d.yields(schedule.NodeNotReady, w.Now) && d.awaitsNode(w) {
		return true
	}
	for _, p := range plans {
		if d.Scheduler.Acts() {
			d.Scheduler.Refuse(p.Plan, p.Refusal)
		}
		if p.Run && d.Table.Due(p.Plan, w.Now) {
			d.runPlan(ctx, w, p)
			return true
		}
	}
	return wanted || !known
}

// yields reports whether the plan that is ready to run would still wait for that obstacle.
func (d *Loop) yields(to schedule.Obstacle, now time.Time) bool {
	return schedule.Yields(schedule.SchemaPlan, to, now.Sub(d.waiting))
}

// learn reads the nodes whose schema, identity or marks may have changed, and decides again if anything has. It returns
// false if a cached schema turned out to be outdated.
func (d *Loop) learn(ctx context.Context, w planner.World) bool {
	var unread error
	followers, sound := w.SchemaRoles()
	latest := d.Schemas.Latest()
	now := map[string]agreed.Reading{}
	news := !slices.Equal(sound, d.question.Sound)
	read := map[string]checked{}
	for _, n := range w.Observation.Nodes {
		if w.Observation.Barred(n.Name, topology.BarRebuild) {
			d.agreed.Forget(n.Name)
		}
		if !slices.Contains(followers, n.Name) || latest[n.Name] == nil {
			continue
		}
		was := d.read[n.Name]
		state := fmt.Sprint(latest[n.Name].Sign, n.Identity)
		age := w.Now.Sub(was.at)
		expired := was.state != state || age >= agreed.RenewBookmark
		if !expired && (len(was.Marks) == 0 || age < marksEvery) {
			was.Continues = true // d.agreed has already seen this reading
			read[n.Name] = was
			now[n.Name] = was.Reading
			continue
		}
		r, err := d.check(ctx, n.Name, latest[n.Name])
		if errors.Is(err, agreed.ErrOutdated) {
			return false
		}
		if err != nil {
			unread = fmt.Errorf("%s: %w", n.Name, err)
			continue
		}
		if before := d.question.Now[n.Name].Schema; before == nil || before.Sign != r.Schema.Sign {
			d.changed = time.Now()
		}
		news = news || expired || !slices.Equal(was.Marks, r.Marks)
		read[n.Name] = checked{r, state, w.Now}
		now[n.Name] = r
	}
	news = news || len(read) != len(d.read) || d.onlyAuthor() != d.question.Primary
	d.read = read
	if ctx.Err() == nil {
		d.Note("check the schemas for changes", unread)
	}
	if news {
		d.agreed.Learn(now)
		if err := d.agreed.Save(d.file); err != nil {
			d.Log.Warn("cannot save the last schema that the nodes had in common", "error", err)
		}
		d.question = agreed.Question{Now: now, Sound: sound, Primary: d.onlyAuthor()}
		d.decision = d.agreed.Decide(d.question)
		d.filtered = nil
		d.Scheduler.SetSchemaCurrent(nodesWithCurrentSchema(d.question, d.decision))
	}
	return true
}

// onlyAuthor returns agreed.Question.Primary.
func (d *Loop) onlyAuthor() string {
	if d.Config.Writers != config.WritersPrimary || !d.Config.Schema.Triggers {
		return ""
	}
	return d.Primary()
}

// plans turns a decision into plans and registers them for the status. Unless schema.heal is auto, the only work
// planned is to hand subscriptions back to their apply workers.
func (d *Loop) plans(w planner.World, decision agreed.Decision) []schemachange.Planned {
	if d.Config.Schema.Heal != config.HealSchema {
		decision = agreed.Decision{}
	} else if w.Orders.Policy.Mode == planner.ModeAuto { // a plan without statements cannot ask for approval
		decision.Unfinished = decision.Unfinished || schemachange.Outdated(d.Scheduler.ForSchemaPlans(w), d.question)
	}
	plans := schemachange.Plans(w, decision, d.question)
	var cases []planner.Case
	for _, p := range plans {
		cases = append(cases, p.Case)
	}
	d.Table.DecidedSchemas(cases, schemachange.InDoubt(d.question))
	return plans
}

// runPlan runs a plan, unless a schema has changed since the plan was made.
func (d *Loop) runPlan(ctx context.Context, w planner.World, p schemachange.Planned) {
	// After the maximum wait, further DDL on the origin no longer invalidates the plan. Otherwise the other nodes would
	// receive nothing for as long as a migration keeps running.
	var mayGoOn string
	if !d.yields(schedule.OngoingDDL, w.Now) {
		mayGoOn = p.Work.Origin
	}
	if d.outdated(ctx, mayGoOn) {
		return
	}
	if !d.Table.Begin(p.Plan, nil, time.Now()) {
		return
	}
	if d.Scheduler.RunSchemaPlan(ctx, w, p, d.question) {
		d.waiting = time.Time{}
	}
	clear(d.read)
	d.Schemas.Refresh(ctx)
	d.Passes.Now()
}

func (d *Loop) check(ctx context.Context, node string, schema *catalog.Snapshot) (agreed.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, observe.ReadLimit)
	defer cancel()
	return d.agreed.Check(ctx, d.Servers[node], schema)
}

// nodesWithCurrentSchema returns the nodes whose schema has been read and lacks no change that Healer could apply to
// it.
func nodesWithCurrentSchema(q agreed.Question, d agreed.Decision) []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(q.Now)), func(node string) bool {
		return slices.ContainsFunc(d.Works, func(w agreed.Work) bool {
			return slices.ContainsFunc(w.Targets, func(l agreed.TargetWork) bool { return l.Node == node })
		})
	})
}
