package dropped

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/owner"
)

// make runs changes, each as its owner. An index that cannot be built concurrently with the owner's rights alone keeps writers
// waiting.
func (t *target) make(ctx context.Context, changes ...ddl.Change) error {
	for _, c := range changes {
		above, err := t.isAbove(ctx, c.Owner)
		switch {
		case err != nil:
		case above:
			_, err = t.directly(ctx, c.SQL)
		case !c.Alone:
			_, err = owner.Run(ctx, t.conn, c.Owner, c.SQL...)
		case slices.ContainsFunc(c.SQL, owner.HasUserConstant):
			_, err = owner.Run(ctx, t.conn, c.Owner, strings.Replace(c.SQL[0], " INDEX CONCURRENTLY ", " INDEX ", 1))
		default:
			err = owner.RunAlone(ctx, t.conn, c.Owner, c.SQL...)
		}
		if err != nil {
			return fmt.Errorf("%.200s, as %s: %w", strings.Join(c.SQL, "; "), c.Owner, err)
		}
	}
	return nil
}

// as runs statements as a role, and returns how many rows they have written.
func (t *target) as(ctx context.Context, role string, statements ...string) (int64, error) {
	switch above, err := t.isAbove(ctx, role); {
	case err != nil:
		return 0, err
	case above:
		return t.directly(ctx, statements)
	}
	return owner.Run(ctx, t.conn, role, statements...)
}

// isAbove reports whether Healer cannot become a role that has Healer's rights anyway, such as a superuser.
func (t *target) isAbove(ctx context.Context, role string) (bool, error) {
	got, err := db.Query(ctx, t.conn, `SELECT pg_has_role($1::name, current_user, 'MEMBER') AND NOT pg_has_role($1::name, 'SET')`, []byte(role))
	return err == nil && db.IsTrue(got[0][0]), err
}

func (t *target) directly(ctx context.Context, statements []string) (rows int64, _ error) {
	for _, sql := range statements {
		got := t.conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
		if rows += got.CommandTag.RowsAffected(); got.Err != nil {
			return 0, got.Err
		}
	}
	return rows, nil
}
