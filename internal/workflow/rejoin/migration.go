package rejoin

import (
	"context"
	"regexp"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/journal"
	"healer/postgres"
)

// awaitMigration fails while these statements have left a schema change on the node that the source lacks. Once the subscriptions
// to the node are enabled again, agents would copy that change from the catalogs, but without the rows that record it for the
// application and its migration tool.
func (t *tailAttempt) awaitMigration(ctx context.Context, statements []journal.Record) error {
	if len(statements) == 0 {
		return nil
	}
	schemas := map[string]*catalog.Snapshot{}
	for _, node := range []string{t.plan.Node, t.source.Name} {
		conn, err := t.Session(ctx, node)
		if err != nil {
			return err
		}
		now, err := catalog.Read(ctx, conn, nil)
		postgres.Hangup(conn)
		if err != nil {
			return codes.New(postgres.CodeLocked).On(node).Transient().Errorf("read the schema: %w", err)
		}
		schemas[node] = now.Without(nil)
	}
	for _, d := range ddl.Differences(schemas) {
		at := slices.IndexFunc(statements, func(r journal.Record) bool { return explains(r, d) })
		if at < 0 {
			continue
		}
		return codes.New("migration_left_out").On(t.plan.Node).Conflict().
			Remedyf("run the migration again on %s, or undo it on %s after SET healer.record_ddl = off; "+
				"%[2]s then rejoins by itself", t.source.Name, t.plan.Node).
			Errorf("%s ran a migration that no other node has received, so %s on %[1]s is not the same as on %[3]s; "+
				"the change was: %s", t.plan.Node, d.Object, t.source.Name, statements[at])
	}
	return nil
}

// explains reports whether a statement may have caused a schema difference: it names the object or, for a difference that
// affects the status, the object's table.
func explains(r journal.Record, d ddl.Difference) bool {
	names := func(o *catalog.Object) bool {
		return o != nil && regexp.MustCompile(`(?i)(^|\W)`+regexp.QuoteMeta(o.Name)+`($|\W)`).MatchString(r.SQL)
	}
	if d.Matters() {
		return names(d.Object) || names(d.Object.Within(catalog.Table))
	}
	return len(d.Missing) > 0 && names(d.Object)
}
