package schemachange

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
	"healer/planner"
	"healer/topology"
)

// postponing returns the lane without what the node's rows have refused with that error: a partition, a type or a key. The transaction
// that has moved or corrected these rows may be waiting for the rest. It reports whether there is such a rest.
func (r *Run) postponing(l agreed.Lane, err error) (_ agreed.Lane, ok bool) {
	before, needed := len(at(l.Changes, ddl.Shape)), false
	switch pg, is := errors.AsType[*pgconn.PgError](err); {
	case !is:
	case pg.Code == db.CheckViolation && pg.ConstraintName == "" && strings.Contains(pg.Where, " ATTACH PARTITION "):
		l.Changes = slices.DeleteFunc(slices.Clone(l.Changes), func(c ddl.Change) bool { return c.Op == ddl.Create && c.To.Kind == catalog.Attachment })
	case strings.HasPrefix(pg.Code, "22"), strings.HasPrefix(pg.Code, "23"): // of data, and of constraints
		l, needed = l.First(), true
	}
	left := len(at(l.Changes, ddl.Shape))
	if ok = left > 0 && left < before; ok && needed {
		r.postponed.Store(true)
	}
	return l, ok
}

// unlessPostponed runs a step. After a type or a key was postponed, the run only lets rows arrive: the stages Build and Drop may need what
// is missing, and so may the later of the changes in flight.
func (r *Run) unlessPostponed(ctx context.Context, s planner.Step, do func(context.Context, string) (executor.Result, error)) (executor.Result, error) {
	if !r.postponed.Load() || s.Kind == planner.StepSchema {
		return do(ctx, s.Node)
	}
	if s.Kind != planner.StepBuild && s.Kind != planner.StepRemove {
		if res, err := do(ctx, s.Node); err == nil || topology.ClassOf(err) != topology.Permanent {
			return res, err
		}
	}
	return executor.Result{}, topology.Faultf(topology.Conflict, "schema_changed", "rows had to arrive before a part of the deployment, and the next plan goes on with that")
}
