package fault

import (
	"context"
	"errors"
	"fmt"
)

// ddl adds a column to the first replicated table by name, one node after the other. A
// node that cannot be reached gets it when the fault is healed, as from a migration tool.
func ddl(ctx context.Context, a *Active) error {
	by, err := anyNode(ctx, a.world, extension)
	if err != nil {
		return err
	}
	table, err := anyNode(ctx, a.world, `select t from (`+subscriptionsBy(by).tables+`) r order by 1 limit 1`)
	if err != nil {
		return err
	}
	last, err := anyNode(ctx, a.world, `select 'chaos_' || count(*)::text from pg_attribute
		where attrelid = `+quote(table)+`::regclass and attname like 'chaos\_%' and not attisdropped`)
	if err != nil {
		return err
	}
	// Where a release has renamed the table, the agents carry the column.
	return a.roll(ctx, table+" got the column "+last, politely(`alter table if exists `+table+` add column if not exists `+identifier(last)+` int`))
}

// anyNode queries the nodes one after the other until one answers.
func anyNode(ctx context.Context, w World, sql string) (string, error) {
	var errs []error
	for _, n := range w.Nodes() {
		limited, cancel := context.WithTimeout(ctx, nodeLimit)
		got, err := w.SQL(n).Texts(limited, sql)
		cancel()
		if err == nil && len(got) == 1 {
			return got[0], nil
		}
		errs = append(errs, err)
	}
	return "", fmt.Errorf("no node answers: %w", errors.Join(errs...))
}
