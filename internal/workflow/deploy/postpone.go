package deploy

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
)

// withoutRefused returns the changes that are left if the node's rows have refused a partition or a type; nil if the error is another,
// or nothing is left that a link may need. The transaction that has moved or corrected these rows may be waiting for the rest. The next
// plan has what is left out.
func withoutRefused(all []ddl.Change, err error) []ddl.Change {
	var refused func(ddl.Change) bool
	switch pg, is := errors.AsType[*pgconn.PgError](err); {
	case !is:
		return nil
	case pg.Code == db.CheckViolation && pg.ConstraintName == "" && strings.Contains(pg.Where, " ATTACH PARTITION "):
		refused = func(c ddl.Change) bool { return c.Op == ddl.Create && c.To.Kind == catalog.Attachment }
	case strings.HasPrefix(pg.Code, "22"), strings.HasPrefix(pg.Code, "23"): // of data, and of constraints
		retyped := map[*catalog.Object]bool{}
		for _, c := range at(all, ddl.Shape) {
			if c.Op == ddl.Alter && c.To.Kind == catalog.Column && c.Rewrites {
				retyped[c.To] = true
			}
		}
		refused = func(c ddl.Change) bool { return c.Op == ddl.Alter && retyped[c.To] }
	default:
		return nil
	}
	rest := slices.DeleteFunc(slices.Clone(all), refused)
	if len(rest) == len(all) || !slices.ContainsFunc(at(rest, ddl.Shape), namesRows) {
		return nil
	}
	return rest
}

// namesRows reports whether changes in flight may need it.
func namesRows(c ddl.Change) bool {
	kind := c.Object().Kind
	return (c.Op == ddl.Create || c.Op == ddl.Rename) && (kind == catalog.Table || kind == catalog.Column || kind == catalog.Schema)
}
