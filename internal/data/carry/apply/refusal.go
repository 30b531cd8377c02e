package apply

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// When a constraint on the target rejects a change, the replay stops with a Fault that names both rows. Unique violations can
// often be resolved instead; see clash.go.

// refusedError means that a constraint on the target rejected a change. The blocking row can only be read after the
// transaction has been rolled back.
type refusedError struct {
	o  op
	pg *pgconn.PgError
}

func (e *refusedError) Error() string { return e.pg.Error() }

// refusalFault turns a refusal into the Fault that stops the replay, and adds the
// conflict to the report. A constraint trigger that fires at COMMIT does not name the
// row.
func (a *applier) refusalFault(ctx context.Context, e *refusedError) error {
	o, pg := e.o, e.pg
	if o.Table == nil {
		return a.refusedCommit(o, pg)
	}
	c := a.conflict(o, ConstraintViolated, nil, topology.ActionStopped)
	c.Constraint = pg.ConstraintName
	name, why := "constraint "+pg.ConstraintName, pg.Detail
	if pg.ConstraintName == "" && pg.ColumnName != "" {
		name = "NOT NULL of column " + pg.ColumnName
	}
	other := a.blockingRow(ctx, o, pg)
	if other != nil {
		c.OtherKey = other.Key
		c.Local = &topology.RowWrite{Node: other.By.Author, At: other.By.Time()}
		why += " It conflicts with " + other.String() + "."
	}
	return &Clash{
		Op: o, pg: pg, Other: other, Conflict: c,
		Fault: a.fault("constraint_violated",
			"correct the data that violates "+name+" on "+a.s.Target.Node+" only (docs/operating/troubleshooting.md#changing-a-row-on-one-node), then run the recovery again",
			o.Table, o.lsn, fmt.Errorf("%s rejects row (%s), written by %s: %w: %s", name, o.Table.rowName(o.key),
				db.Written(keyset.Stamp{At: o.At, Author: a.s.Target.Origin}), pg, why)),
	}
}

func (a *applier) refusedCommit(o op, pg *pgconn.PgError) error {
	return codes.New("constraint_violated").On(a.s.Target.Node).
		Remedyf("correct the data that violates constraint %s on %s only "+
			"(docs/operating/troubleshooting.md#changing-a-row-on-one-node), then run the recovery again",
			pg.ConstraintName, a.s.Target.Node).
		Errorf("transaction %s of %s, table %s.%s: COMMIT failed: %w: %s",
			o.lsn, a.s.Target.Origin, pg.SchemaName, pg.TableName, pg, pg.Detail)
}
