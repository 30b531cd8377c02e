package rescue

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
)

// What package apply offers, and the keys of what it has written.

// Target is the laggard, and how F's transactions are applied there.
type Target = apply.Target

// Session is the right to apply F's transactions on T.
type Session = apply.Session

// NewSession takes the recovery lock of the origin and the origin itself in the session
// of conn, and reads T's progress.
func NewSession(ctx context.Context, conn *pgconn.PgConn, target Target) (*Session, error) {
	if target.Gate == nil {
		target.Gate = gate.Unchecked()
	}
	return apply.NewSession(ctx, conn, target)
}

// KeepOut takes the recovery lock of an origin on a node in shared mode, until the
// session of conn ends.
func KeepOut(ctx context.Context, conn *pgconn.PgConn, node, origin string) error {
	return apply.KeepOut(ctx, conn, node, origin)
}

// TakeBack takes the node's own recovery lock on the node itself, in exclusive mode,
// until the session of conn ends.
func TakeBack(ctx context.Context, conn *pgconn.PgConn, node string) error {
	return apply.TakeBack(ctx, conn, node)
}

// Report is what a replay did.
type Report = apply.Report

// TableReport counts what a replay did to one table.
type TableReport = apply.TableReport

// The conflicts that a change of the gap can have on T. The Resolution decides them.
const (
	// InsertExists: F inserted a row that another node has written on T.
	InsertExists = apply.InsertExists
	// UpdateMissing: F updated a row that T lacks.
	UpdateMissing = apply.UpdateMissing
	// UpdateNewer: F updated a row that another node wrote later.
	UpdateNewer = apply.UpdateNewer
	// DeleteMissing: F deleted a row that T lacks.
	DeleteMissing = apply.DeleteMissing
	// DeleteNewer: F deleted a row that another node wrote later.
	DeleteNewer = apply.DeleteNewer
	// InsertUnique and UpdateUnique: F's row has a unique value that another row of T
	// has.
	InsertUnique = apply.InsertUnique
	UpdateUnique = apply.UpdateUnique
	// ConstraintViolated: a constraint of T refuses F's row, and Healer cannot resolve
	// it.
	ConstraintViolated = apply.ConstraintViolated
)

// Key is a row's key: the text of its values in the order of the key columns.
type Key = keyset.Key

// WholeKey returns a row of a table without a key as a Key; NULL is nil.
func WholeKey(values [][]byte) Key {
	return keyset.WholeKey(values)
}

// Touched is the set of the rows that gaps have written, with the deletions of those rows
// that the sources' WAL has shown.
type Touched = keyset.Touched

// Spill says where touched keys are stored when they need too much memory.
type Spill = keyset.Spill

// RemoveSpilled removes the files of spilled keys that a killed agent has left in its
// directory.
func RemoveSpilled(dir string) error {
	return keyset.RemoveSpilled(dir)
}
