package rowsync

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
)

// TestRepairsInTwoDatabases: the databases of a server share its replication origins, and a repair waits
// until that of another database has ended.
func TestRepairsInTwoDatabases(t *testing.T) {
	t.Parallel()
	const limit = 20 * time.Second
	p, other := newPair(t), newPair(t)
	p.both(`create table t (id int primary key)`)
	p.exec("n1", `insert into t values (1)`)
	holder := other.conns["n2"].PgConn()
	pgtest.Eventually(t, limit, "the other database's repair has begun", func() error {
		_, err := db.Query(t.Context(), holder, `select pg_replication_origin_create('healer:repair:n1')
			where pg_replication_origin_oid('healer:repair:n1') is null`)
		if err == nil {
			_, err = db.Query(t.Context(), holder, `select pg_replication_origin_session_setup('healer:repair:n1')`)
		}
		return err
	})
	ended := make(chan struct{})
	r := p.compare(Options{Repair: true, Repairing: func(context.Context, bykey.RowSet) error {
		go func() {
			defer close(ended)
			pgtest.Eventually(t, limit, "this one waits", func() error {
				if len(p.lines("n2", `select from pg_stat_activity where datname = current_database() and query like '%origin_session_setup(%' and pid <> pg_backend_pid()`)) == 0 {
					return errors.New("it does not")
				}
				return nil
			})
			if err := holder.Close(context.WithoutCancel(t.Context())); err != nil {
				t.Error(err)
			}
		}()
		return nil
	}}, table("t"))
	<-ended
	if r.Result != Equal || r.Repaired != 1 {
		t.Errorf("%s, %d rows repaired", r.Result, r.Repaired)
	}
}
