package sequences

import (
	"context"
	"errors"
	"fmt"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// outdated reports whether the primary's sequence has been altered and this node's copy has not. That can happen because
// replicated migrations do not change a sequence's options. A copy with a different START is taken to have its own offset or
// range, and is not outdated, unless the primary was seen with that START earlier.
func outdated(own, theirs *dial) bool {
	alike := own.sameAs(&theirs.sequence) && own.Cycle == theirs.Cycle && own.Cache == theirs.Cache
	// A change of data type does arrive with the migration. Wait for it, because the new bounds may need the new type.
	return !alike && own.Bytes == theirs.Bytes && (own.Start == theirs.Start || own.Start == theirs.firstStart)
}

// redefine copies the options of the primary's sequences to this node's. It does nothing unless clients write only to the
// primary.
func (f *Follower) redefine(ctx context.Context, g *gauge) error {
	var errs []error
	for name, own := range f.own.all {
		theirs := g.all[name]
		if !f.sole || !g.fresh(theirs) || own.refused || !outdated(own, theirs) {
			continue
		}
		sql := theirs.alterSQL(own)
		err := f.own.server.Batch(ctx, postgres.Query{SQL: "BEGIN READ WRITE"}, postgres.Query{SQL: briefLocks}, postgres.Query{SQL: sql}, postgres.Query{SQL: "COMMIT"})
		if err != nil {
			own.refused = postgres.Is(err, insufficientPrivilege)
			why, _ := topology.Explained(err)
			err = fmt.Errorf("cannot give sequence %s the same options as on %s: %s; run this on %s as its owner: %s", own, g.server.Name(), why, f.node, sql)
		} else {
			theirs.firstStart = theirs.Start
		}
		errs = append(errs, err)
	}
	if len(errs) > 0 {
		errs = append(errs, f.own.read(ctx))
	}
	return errors.Join(errs...)
}

const insufficientPrivilege = "42501"

// alterSQL returns the statement that gives other, the same sequence on another node, the options of d. The current value of
// other is kept unless it is outside the new bounds or the direction changes.
func (d *dial) alterSQL(other *dial) string {
	sql := fmt.Sprintf("ALTER SEQUENCE %s INCREMENT %d MINVALUE %d MAXVALUE %d START %d CACHE %d %s",
		schema.QuoteTable(d.TableName), d.Increment, d.Min, d.Max, d.Start, d.Cache, map[bool]string{true: "CYCLE", false: "NO CYCLE"}[d.Cycle])
	if other.last < d.Min || other.last > d.Max || (d.Increment < 0) != (other.Increment < 0) {
		sql += fmt.Sprint(" RESTART ", d.last)
	}
	return sql
}
