package schemachange_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"healer/internal/health/flow"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/linkheal"
	"healer/topology"
)

func (l *lab) survey() {
	l.Helper()
	find := linkheal.NewFinder(l.Engine, l.Servers, slog.New(slog.DiscardHandler))
	var err error
	_, l.flows, err = flow.Survey(l.Context(), flow.Options{Mesh: l.Engine, Blocker: find.Duplicate, Outdated: find.Outdated, Patience: 3 * time.Second})
	l.Must(err)
}

// stopsAt waits until the link from n1 to n2 is found to have stopped for that cause.
func (l *lab) stopsAt(kind topology.CauseKind) topology.Flow {
	l.Helper()
	var f topology.Flow
	l.Eventually("the link has stopped", func() error {
		l.survey()
		f, _ = l.flows.Of("n1", "n2")
		if f.Cause.Kind != kind {
			return topology.Faultf(topology.Transient, "other", "it is %+v", f)
		}
		return nil
	})
	return f
}

// The schemas are equal whenever Healer looks, but n1 has written rows in between.
func TestDeploymentThatIsRolledBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, v text)`}})
	for _, statements := range []string{
		`ALTER TABLE a ADD x int; INSERT INTO a VALUES (1, 'added', 1); ALTER TABLE a DROP x`,
		`ALTER TABLE a RENAME TO b; ALTER TABLE b RENAME v TO w; INSERT INTO b VALUES (2, 'renamed'); ALTER TABLE b RENAME w TO v; ALTER TABLE b RENAME TO a`,
		`CREATE TABLE scratch (id int PRIMARY KEY); INSERT INTO scratch VALUES (3); INSERT INTO a SELECT id, 'copied' FROM scratch; DROP TABLE scratch`,
	} {
		for sql := range strings.SplitSeq(statements, "; ") {
			l.Exec("n1", sql)
		}
		if f := l.stopsAt(topology.CauseSchema); !linkheal.Outdated(f) {
			t.Fatalf("after %s: %+v", statements, f)
		}
		l.synced()
	}
	l.all(`TABLE a`, "(1,added)(2,renamed)(3,copied)")

	l.Log("a link that fails for another reason is left alone")
	l.Exec("n2", `ALTER TABLE a ADD CONSTRAINT low CHECK (id < 4)`)
	l.Exec("n1", `INSERT INTO a VALUES (4, 'refused')`)
	if f := l.stopsAt(topology.CauseApplyError); linkheal.Outdated(f) {
		t.Errorf("the link is %+v", f)
	}
}

// An apply worker fails at each UPDATE and DELETE of such a table.
func TestRowsWithoutKeyOrEqualityAreApplied(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Nodes: 2, Schema: []string{`CREATE TABLE a (n int, v json); ALTER TABLE a REPLICA IDENTITY FULL`}})
	l.Exec("n1", `INSERT INTO a VALUES (1, '1'), (1, '2'), (2, '3'); UPDATE a SET n = 7 WHERE v::text = '2'; DELETE FROM a WHERE n = 2`)
	if f := l.stopsAt(topology.CauseSchema); !linkheal.Outdated(f) {
		t.Fatalf("the link is %+v", f)
	}
	l.synced()
	l.all(`SELECT n, v::text FROM a`, "(1,1)(7,2)")
}
