// Package schemachange has the steps of a plan of kind planner.Schema, which repeats the schema changes of one node (the origin)
// on the others (the targets). The steps are reserve, schema, catch_up, copy, values, build, remove and release; see
// Run.Handlers.
//
// The statements that are still needed are derived from the schemas. The work that schemas do not show, on links and rows, is
// recorded on the servers, in marks that are committed together with the statements. So any agent can finish what another has
// begun.
//
// In this package, a row is in the "old shape" if it was written under the table definition from before the change.
package schemachange

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/config"
	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Options are the inputs of one run of a schema plan.
type Options struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Plan    planner.Plan
	Work    agreed.Work
	// Sound are the nodes whose links work, as in planner.SchemaWork.
	Sound []string
}

// Run is the state of one run of a schema plan.
type Run struct {
	Options
	nodes *step.Nodes
	links *linkheal.Resolver
	locks step.Locks

	mu sync.Mutex
	// reached has the last schema read from each target, which makes it cheap to read that schema again.
	reached map[string]*catalog.Snapshot
	// dropped has the nodes on which the step remove is done.
	dropped map[string]bool

	// postponed is set if a type change or a new key of the stage that alters tables (Shape) was postponed on some node.
	postponed atomic.Bool

	sampling sync.Mutex
	// sampled says which of the origin's new columns are backfilled.
	sampled map[catalog.ID]bool
}

// New prepares a run of a schema plan without contacting any server.
func New(nodes *step.Nodes, links *linkheal.Resolver, o Options) *Run {
	return &Run{
		Options: o, nodes: nodes, links: links, reached: map[string]*catalog.Snapshot{}, dropped: map[string]bool{}, sampled: map[catalog.ID]bool{},
	}
}

// Handlers implements step.Workflow. Each step works out for itself what remains to be done.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	all := map[planner.StepKind]executor.Handler{}
	for kind, do := range map[planner.StepKind]func(context.Context, string) (executor.Result, error){
		planner.StepReserve: r.reserve, planner.StepSchema: r.shape, planner.StepCatchUp: r.catchUp, planner.StepCopy: r.copy,
		planner.StepValues: r.values, planner.StepBuild: r.build, planner.StepRemove: r.drop, planner.StepRelease: r.release,
	} {
		all[kind] = r.nodes.WithSaved(func(ctx context.Context, _ planner.Plan, s planner.Step) (executor.Result, error) {
			res, err := r.unlessPostponed(ctx, s, do)
			if err != nil && ctx.Err() == nil && topology.ClassOf(err) != topology.Conflict {
				if changed := r.checkOriginUnchanged(ctx); changed != nil {
					return res, changed
				}
			}
			return res, err
		})
	}
	return all
}

// Rules implements step.Workflow.
func (r *Run) Rules() step.Rules { return step.Rules{Lock: r.begin} }

// Close implements step.Workflow.
func (r *Run) Close(ctx context.Context) error { return r.locks.Release(ctx) }

// lock takes an advisory lock on each node, to exclude other runs. All runs take the locks in the same order.
func (r *Run) lock(ctx context.Context) error {
	for _, node := range slices.Sorted(slices.Values(r.Plan.Servers())) {
		err := r.locks.Take(ctx, r.nodes, node, func(conn *pgconn.PgConn) error {
			got, err := db.Query(ctx, conn, `SELECT pg_try_advisory_lock(`+db.SchemaLock+`)`)
			if err == nil && !db.IsTrue(got[0][0]) {
				return codes.New("lock_held").Conflict().
					Errorf("another Healer run is already changing the schema of %s", node)
			}
			return postgres.Wrap(node, err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkOriginUnchanged returns an error if the origin's schema has changed again since the plan was made. That would explain a
// failure, and calls for a new plan.
func (r *Run) checkOriginUnchanged(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, busyWithin)
	defer cancel()
	if now, err := r.read(ctx, r.Work.Origin, r.Work.Schema); err != nil || !ddl.Changed(ddl.Side{Was: r.Work.Schema, Now: now}) {
		return nil // no evidence of a change
	}
	return r.originChanged()
}

func (r *Run) originChanged() error {
	return codes.New("schema_changed").Conflict().Errorf("the schema of %s changed again while its earlier change was "+
		"being copied to the other nodes; agents continue from the new schema by themselves", r.Work.Origin)
}

// busyWithin is how long a read of a schema waits for the locks of a migration.
const busyWithin = 10 * time.Second

func (r *Run) read(ctx context.Context, node string, earlier *catalog.Snapshot) (*catalog.Snapshot, error) {
	return Read(ctx, r.Servers[node], r.Config.Schema.Local, earlier)
}

// Read reads a node's schema without the objects that match the local patterns. For earlier, see catalog.Read.
func Read(ctx context.Context, s *postgres.Server, local []string, earlier *catalog.Snapshot) (*catalog.Snapshot, error) {
	conn, err := s.Session(ctx)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	for limit := time.Now().Add(busyWithin); ; {
		now, err := catalog.Read(ctx, conn, earlier)
		switch {
		case err == nil:
			return now.Without(local), nil
		case !errors.Is(err, catalog.ErrBusy):
			return nil, postgres.Wrap(s.Name(), err)
		case time.Now().After(limit) || postgres.Pause(ctx, lockWait) != nil:
			return nil, codes.New(postgres.CodeLocked).On(s.Name()).Transient().
				Remedy("wait until that transaction has ended").
				Wrap(err)
		}
	}
}

// plannedWork returns what a node lacked when the plan was made.
func (r *Run) plannedWork(node string) agreed.TargetWork {
	return r.Work.Targets[slices.IndexFunc(r.Work.Targets, func(l agreed.TargetWork) bool { return l.Node == node })]
}

// remainingWork returns what a node still lacks now.
func (r *Run) remainingWork(ctx context.Context, node string) (agreed.TargetWork, error) {
	l := r.plannedWork(node)
	r.mu.Lock()
	earlier := cmp.Or(r.reached[node], l.Target.Now)
	r.mu.Unlock()
	now, err := r.read(ctx, node, earlier)
	if err != nil {
		return l, err
	}
	if now.Database != l.Target.Now.Database {
		return l, codes.New("schema_changed").Conflict().Errorf("cannot apply the schema change: the database on %s "+
			"is no longer the one for which it was planned (it was recreated, or the server was replaced)", node)
	}
	r.mu.Lock()
	r.reached[node] = now
	r.mu.Unlock()
	return l.Again(now), nil
}

// made is the result of a step that has run these changes.
func made(changes []ddl.Change) executor.Result {
	res := executor.Result{Evidence: "nothing was left to do", Figures: map[string]int64{executor.FigureChanges: int64(len(changes))}}
	if len(changes) == 0 {
		return res
	}
	res.Evidence = changes[0].String()
	if len(changes) > 1 {
		res.Evidence += fmt.Sprintf(", and %d more changes", len(changes)-1)
	}
	return res
}

// at returns those of the schema changes that belong to one of the given stages.
func at(all []ddl.Change, stages ...ddl.Stage) []ddl.Change {
	return slices.DeleteFunc(slices.Clone(all), func(c ddl.Change) bool { return !slices.Contains(stages, c.Stage) })
}
