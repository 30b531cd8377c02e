package deploy

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/agreed"
	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
)

// postponing returns the lane without what the node's rows have refused with that error: a partition, a type or a key. The transaction
// that has moved or corrected these rows may be waiting for the rest. It reports whether there is such a rest.
func postponing(l agreed.Lane, err error) (_ agreed.Lane, ok bool) {
	before := len(at(l.Changes, ddl.Shape))
	switch pg, is := errors.AsType[*pgconn.PgError](err); {
	case !is:
	case pg.Code == db.CheckViolation && pg.ConstraintName == "" && strings.Contains(pg.Where, " ATTACH PARTITION "):
		l.Changes = slices.DeleteFunc(slices.Clone(l.Changes), func(c ddl.Change) bool { return c.Op == ddl.Create && c.To.Kind == catalog.Attachment })
	case strings.HasPrefix(pg.Code, "22"), strings.HasPrefix(pg.Code, "23"): // of data, and of constraints
		l = l.First()
	}
	left := len(at(l.Changes, ddl.Shape))
	return l, left > 0 && left < before
}
