package schemachange

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/planner"
	"healer/topology"
)

// postponing removes from the work the changes that the target's rows violated, as shown by err: attaching a partition, a type
// change or a new key. The transaction that moved or corrected those rows may be unable to replicate until the other changes are
// made. ok is set if something was removed and something remains.
func (r *Run) postponing(l agreed.TargetWork, err error) (_ agreed.TargetWork, ok bool) {
	before, needed := len(at(l.Changes, ddl.Shape)), false
	switch pg, is := errors.AsType[*pgconn.PgError](err); {
	case !is:
	case pg.Code == db.CheckViolation && pg.ConstraintName == "" && strings.Contains(pg.Where, " ATTACH PARTITION "):
		l.Changes = slices.DeleteFunc(slices.Clone(l.Changes), func(c ddl.Change) bool { return c.Op == ddl.Create && c.To.Kind == catalog.Attachment })
	case strings.HasPrefix(pg.Code, "22"), strings.HasPrefix(pg.Code, "23"): // data exception, integrity constraint violation
		l, needed = l.First(), true
	}
	left := len(at(l.Changes, ddl.Shape))
	ok = left > 0 && left < before
	if ok && needed {
		r.postponed.Store(true)
	}
	return l, ok
}

// unlessPostponed runs a step. Once a type change or a key has been postponed, the run only lets rows arrive and then asks for a
// new plan. The stages Build and Drop may depend on the postponed change, and so may the later rows that are still being
// replicated.
func (r *Run) unlessPostponed(ctx context.Context, s planner.Step, do func(context.Context, string) (executor.Result, error)) (executor.Result, error) {
	if !r.postponed.Load() || s.Kind == planner.StepSchema {
		return do(ctx, s.Node)
	}
	if s.Kind != planner.StepBuild && s.Kind != planner.StepRemove {
		if res, err := do(ctx, s.Node); err == nil || topology.ClassOf(err) != topology.Permanent {
			return res, err
		}
	}
	return executor.Result{}, codes.New("schema_changed").Conflict().
		Errorf("a change of a column type, key or partition was postponed, because existing rows do not fit it yet: " +
			"the migration's own UPDATEs may still be replicating; Healer tries again by itself")
}
