package dropped

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
)

// make runs the SQL of schema changes on the target, each as the role that owns its object.
func (t *target) make(ctx context.Context, changes ...ddl.Change) error {
	for _, c := range changes {
		if _, err := t.run(ctx, c); err != nil {
			return fmt.Errorf("%.200s, as %s: %w", strings.Join(c.SQL, "; "), c.Owner, err)
		}
	}
	return nil
}

// as runs statements as a role, and returns how many rows they have written.
func (t *target) as(ctx context.Context, role string, statements ...string) (int64, error) {
	return t.run(ctx, ddl.Change{Owner: role, SQL: statements})
}

// run runs a change as its owner, and returns how many rows it wrote. If an index cannot safely be built concurrently with only
// the owner's privileges, it is built in the ordinary way, which blocks writers.
func (t *target) run(ctx context.Context, c ddl.Change) (int64, error) {
	switch above, err := t.mustRunDirectly(ctx, c.Owner); {
	case err != nil:
		return 0, err
	case above:
		return t.directly(ctx, c.SQL)
	case !c.Alone:
		return owner.Run(ctx, t.conn, c.Owner, c.SQL...)
	case slices.ContainsFunc(c.SQL, owner.HasUserConstant):
		return owner.Run(ctx, t.conn, c.Owner, strings.Replace(c.SQL[0], " INDEX CONCURRENTLY ", " INDEX ", 1))
	}
	return 0, owner.RunAlone(ctx, t.conn, c.Owner, c.SQL...)
}

// mustRunDirectly reports whether the role already has Healer's privileges, as a superuser does, but Healer cannot SET ROLE to
// it.
func (t *target) mustRunDirectly(ctx context.Context, role string) (bool, error) {
	got, err := db.Query(ctx, t.conn, `SELECT pg_has_role($1::name, current_user, 'MEMBER') AND NOT pg_has_role($1::name, 'SET')`, []byte(role))
	return err == nil && db.IsTrue(got[0][0]), err
}

func (t *target) directly(ctx context.Context, statements []string) (rows int64, _ error) {
	for _, sql := range statements {
		got := t.conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
		rows += got.CommandTag.RowsAffected()
		if got.Err != nil {
			return 0, got.Err
		}
	}
	return rows, nil
}
