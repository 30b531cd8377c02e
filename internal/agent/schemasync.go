package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/drift"
	"healer/internal/primary/ladder"
	"healer/internal/workflow"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/topology"
)

const (
	// ddlQuietPeriod is how long after the last change of a schema the DDL counts as ongoing; see schedule.OngoingDDL.
	ddlQuietPeriod = 2 * time.Second
	// marksEvery is how often a node's marks (the records of unfinished schema work on its server) are read again while it has
	// any, because another agent may have removed them.
	marksEvery = 5 * time.Second
	// checkLimit is the timeout for reading one node.
	checkLimit = 10 * time.Second
)

// schemaSync remembers the schema that the nodes last agreed on, and runs the plans that apply one node's schema changes on the
// others. It has its own loop, because a recovery or a rejoin may be waiting for such a change.
type schemaSync struct {
	*scheduler
	schemas *drift.Watcher
	file    string
	agreed  *agreed.Memory

	// read has the schema as last read from each node that may receive schema changes. question and decision are the last input
	// and result of agreed.Decide.
	read     map[string]checked
	question agreed.Question
	decision agreed.Decision
	// filtered is that decision without the changes recorded by event triggers. It is nil until those are known.
	filtered *filteredDecision
	finder   linkheal.Finder
	// changed is when a schema change was last seen. waiting is since when a plan has been ready to run; zero if none is.
	changed, waiting time.Time

	progress schemaProgress
	// A signal on stale makes the loop read the schemas immediately.
	stale chan struct{}
}

// checked is a cached reading of a node. It is valid while the node's schema hash and server identity still match state.
type checked struct {
	agreed.Reading
	state string
	at    time.Time
}

func newSchemaSync(s *scheduler, schemas *drift.Watcher, finder linkheal.Finder, dataDir string) *schemaSync {
	d := &schemaSync{scheduler: s, schemas: schemas, finder: finder, file: agreed.File(dataDir), read: map[string]checked{}, stale: make(chan struct{}, 1)}
	var err error
	d.agreed, err = agreed.Open(d.file)
	if err != nil {
		s.log.Warn("cannot read the last schema that the nodes had in common, so schema differences that exist now are not fixed automatically", "error", err)
	}
	return d
}

func (d *schemaSync) run(ctx context.Context) {
	for {
		var soon <-chan time.Time
		if d.pass(ctx) {
			soon = time.After(activePause / 2)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.schemas.Changed():
		case <-d.observer.view.newer():
		case <-soon:
		case <-d.stale:
			d.schemas.Refresh(ctx)
		}
	}
}

// pass is one iteration of the schema loop. It makes the schema plans and runs the first one that is due. It returns true if the
// next pass should follow shortly, without waiting for a new observation.
func (d *schemaSync) pass(ctx context.Context) (soon bool) {
	w := d.observer.last()
	if !d.learn(ctx, w) {
		d.schemas.Refresh(ctx)
		if !d.learn(ctx, w) {
			return true
		}
	}
	decision, known := d.unrecorded(ctx, w)
	plans := d.plans(w, decision)
	d.noteProgress(plans, known)
	wanted := slices.ContainsFunc(plans, func(p schemachange.Planned) bool { return p.Run })
	if known && !wanted {
		d.followers.with((*ladder.Ladder).Copied)
	}
	if !wanted {
		d.waiting = time.Time{}
	} else if d.waiting.IsZero() {
		d.waiting = w.Now
	}
	if len(plans) > 0 && w.Now.Sub(d.changed) < ddlQuietPeriod && (!wanted || d.yields(schedule.OngoingDDL, w.Now)) {
		return true
	}
	if wanted && len(plans[0].Work.Targets) > 0 && d.yields(schedule.NodeNotReady, w.Now) && d.awaitsNode(w) {
		return true
	}
	for _, p := range plans {
		if d.acts.Load() {
			d.refuse(p.Plan, p.Refusal)
		}
		if p.Run && d.table.Due(p.Plan, w.Now) {
			d.runPlan(ctx, w, p)
			return true
		}
	}
	return wanted || !known
}

// yields reports whether the plan that is ready to run would still wait for that obstacle.
func (d *schemaSync) yields(to schedule.Obstacle, now time.Time) bool {
	return schedule.Yields(schedule.SchemaPlan, to, now.Sub(d.waiting))
}

// learn reads the nodes whose schema, identity or marks may have changed, and decides again if anything has. It returns false
// if a cached schema turned out to be outdated.
func (d *schemaSync) learn(ctx context.Context, w planner.World) bool {
	followers, sound := w.SchemaRoles()
	latest, now := d.schemas.Latest(), map[string]agreed.Reading{}
	news, read := !slices.Equal(sound, d.question.Sound), map[string]checked{}
	for _, n := range w.Observation.Nodes {
		if w.Observation.Barred(n.Name, topology.BarRebuild) {
			d.agreed.Forget(n.Name)
		}
		if !slices.Contains(followers, n.Name) || latest[n.Name] == nil {
			continue
		}
		was, state := d.read[n.Name], fmt.Sprint(latest[n.Name].Sign, n.Identity)
		age := w.Now.Sub(was.at)
		if was.state == state && age < agreed.RenewBookmark && (len(was.Marks) == 0 || age < marksEvery) {
			was.Continues = true // d.agreed has already seen this reading
			read[n.Name], now[n.Name] = was, was.Reading
			continue
		}
		r, err := d.check(ctx, n.Name, latest[n.Name])
		if errors.Is(err, agreed.ErrOutdated) {
			return false
		}
		if err != nil {
			continue
		}
		if before := d.question.Now[n.Name].Schema; before == nil || before.Sign != r.Schema.Sign {
			d.changed = time.Now()
		}
		news = news || was.state != state || !slices.Equal(was.Marks, r.Marks) || age >= agreed.RenewBookmark
		read[n.Name], now[n.Name] = checked{r, state, w.Now}, r
	}
	news = news || len(read) != len(d.read) || d.onlyAuthor() != d.question.Primary
	d.read = read
	if news {
		d.agreed.Learn(now)
		if err := d.agreed.Save(d.file); err != nil {
			d.log.Warn("cannot save the last schema that the nodes had in common", "error", err)
		}
		d.question = agreed.Question{Now: now, Sound: sound, Primary: d.onlyAuthor()}
		d.decision, d.filtered = d.agreed.Decide(d.question), nil
		d.schemaCurrent.Store(new(nodesWithCurrentSchema(d.question, d.decision)))
	}
	return true
}

// onlyAuthor returns agreed.Question.Primary.
func (d *schemaSync) onlyAuthor() string {
	if !d.onlyPrimaryWrites() || !d.cfg.Schema.Triggers {
		return ""
	}
	return d.runEnv.Primary()
}

// plans turns a decision into plans and registers them for the status. Unless schema.heal is auto, the only work planned is to
// hand subscriptions back to their apply workers.
func (d *schemaSync) plans(w planner.World, decision agreed.Decision) []schemachange.Planned {
	if d.cfg.Schema.Heal != config.HealSchema {
		decision = agreed.Decision{}
	} else if w.Orders.Policy.Mode == planner.ModeAuto { // a plan without statements cannot ask for approval
		decision.Unfinished = decision.Unfinished || schemachange.Outdated(d.forSchemaPlans(w), d.question)
	}
	plans := schemachange.Plans(w, decision, d.question)
	var cases []planner.Case
	for _, p := range plans {
		cases = append(cases, p.Case)
	}
	d.table.DecidedSchemas(cases, schemachange.InDoubt(d.question))
	return plans
}

// runPlan runs a plan, unless a schema has changed since the plan was made.
func (d *schemaSync) runPlan(ctx context.Context, w planner.World, p schemachange.Planned) {
	// After the maximum wait, further DDL on the origin no longer invalidates the plan. Otherwise the other nodes would receive
	// nothing for as long as a migration keeps running.
	var mayGoOn string
	if !d.yields(schedule.OngoingDDL, w.Now) {
		mayGoOn = p.Work.Origin
	}
	if d.outdated(ctx, mayGoOn) {
		return
	}
	if !d.table.Begin(p.Plan, nil, time.Now()) {
		return
	}
	job := d.job(p.Trigger, p.Plan, w.Observation)
	job.Schema = p.Work
	out := workflow.Run(ctx, d.runEnv, job)
	d.table.Ended(p.Plan, out.Outcome, time.Now())
	d.followers.schemaPlanEnded(p, d.question, out.Outcome)
	clear(d.read)
	if out.State == executor.Healed {
		d.waiting = time.Time{}
		d.retryNow.Store(true)
	}
	d.schemas.Refresh(ctx)
	d.passes.now()
}

func (d *schemaSync) check(ctx context.Context, node string, schema *catalog.Snapshot) (agreed.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	r, err := d.agreed.Check(ctx, d.servers[node], schema)
	if err != nil {
		d.log.Debug("cannot check a node's schema yet", "node", node, "error", err)
	}
	return r, err
}

// postponeComparisonPlans keeps the plans that only compare rows from running in this pass of the reconcile loop. Other plans for
// nodes still run, because the schema change may be waiting for them.
func postponeComparisonPlans(d planner.Decision) {
	for i, c := range d.Cases {
		d.Cases[i].Run = c.Run && slices.ContainsFunc(c.Plan.Steps, func(s planner.Step) bool { return s.Kind != planner.StepCompare })
	}
}

// postponeNewLinkPlans keeps link plans from starting in this pass of the reconcile loop. A plan that has already taken over a
// subscription still runs, because the schema change may be waiting for that link.
func postponeNewLinkPlans(obs topology.Observation, d planner.Decision) {
	for i, c := range d.Links {
		d.Links[i].Run = c.Run && slices.ContainsFunc(c.Plan.Links, func(f topology.Flow) bool {
			n, _ := obs.Node(f.Subscriber)
			sub, _ := n.From(f.Provider)
			return sub.TakenOver()
		})
	}
}
