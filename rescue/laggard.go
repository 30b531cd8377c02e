package rescue

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/keyset"
)

// This file re-exports package apply, and the sets of written keys from package keyset.

// Target describes the node that is written, and how the origin's transactions are applied there.
type Target = apply.Target

// Session holds the exclusive right to apply the origin's transactions on the target.
type Session = apply.Session

// NewSession takes the recovery lock and the replication origin for target.Origin in the session of conn, and reads
// the target's progress.
func NewSession(ctx context.Context, conn *pgconn.PgConn, target Target) (*Session, error) {
	if target.Gate == nil {
		target.Gate = gate.Unchecked()
	}
	return apply.NewSession(ctx, conn, target)
}

// KeepOut takes the recovery lock for an origin on a node in shared mode, until the session of conn ends. That prevents any
// Session for the origin from being opened there.
func KeepOut(ctx context.Context, conn *pgconn.PgConn, node, origin string) error {
	return apply.KeepOut(ctx, conn, node, origin)
}

// TakeBack takes a node's recovery lock on that node itself, in exclusive mode, until the session of conn ends. It lets only
// one caller at a time bring the node back.
func TakeBack(ctx context.Context, conn *pgconn.PgConn, node string) error {
	return apply.TakeBack(ctx, conn, node)
}

// Report is what a replay did.
type Report = apply.Report

// TableReport counts what a replay did to one table.
type TableReport = apply.TableReport

// The kinds of conflict that a change can have on the target. The conflict policy (Resolution) decides them.
const (
	// InsertExists: the origin inserted a row that another node has written on the target.
	InsertExists = apply.InsertExists
	// UpdateMissing: the origin updated a row that the target lacks.
	UpdateMissing = apply.UpdateMissing
	// UpdateNewer: the origin updated a row that another node wrote later.
	UpdateNewer = apply.UpdateNewer
	// DeleteMissing: the origin deleted a row that the target lacks.
	DeleteMissing = apply.DeleteMissing
	// DeleteNewer: the origin deleted a row that another node wrote later.
	DeleteNewer = apply.DeleteNewer
	// InsertUnique and UpdateUnique: the origin's row has a unique value that another row on the target has.
	InsertUnique = apply.InsertUnique
	UpdateUnique = apply.UpdateUnique
	// ConstraintViolated: a constraint on the target refuses the origin's row, and Healer cannot resolve it.
	ConstraintViolated = apply.ConstraintViolated
)

// Key is a row's key: the text of its values in the order of the key columns.
type Key = keyset.Key

// WholeKey returns a row of a table without a key as a Key; NULL is nil.
func WholeKey(values [][]byte) Key {
	return keyset.WholeKey(values)
}

// Touched is the set of rows that gaps have written, together with any deletions of these rows that were
// seen in the sources' WAL.
type Touched = keyset.Touched

// Spill says where touched keys are stored when they need too much memory.
type Spill = keyset.Spill

// RemoveSpilled removes the files of spilled keys that a killed agent has left in its
// directory.
func RemoveSpilled(dir string) error {
	return keyset.RemoveSpilled(dir)
}
