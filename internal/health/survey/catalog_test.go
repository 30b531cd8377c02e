package survey_test

import (
	"fmt"
	"testing"
	"time"

	"healer/internal/health/survey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/postgres/grants"
)

func TestAnotherPublicationIsNotTheMeshs(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := workflowtest.With(t.Context(), t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `CREATE ROLE capture; CREATE TABLE outbox (took interval); ALTER TABLE outbox OWNER TO capture;
		CREATE PUBLICATION capture FOR TABLE outbox, t (id); ALTER PUBLICATION capture OWNER TO capture`)

	n1 := survey.Survey{Config: l.Config, Engine: l.Engine, Servers: l.Servers}.Read(t.Context(), l.Engine.ObserveAll(t.Context())).Servers["n1"]
	l.Must(n1.Err)
	if len(n1.Keyless) > 0 || len(n1.Features.Columns) > 0 {
		t.Errorf("its table is examined: %v, %v", n1.Keyless, n1.Features.Columns)
	}

	l.Exec("n1", grants.Script("healer"))
	if l.Text("n1", "SELECT pg_has_role('healer', 'capture', 'MEMBER')::text") != "false" {
		t.Error("Healer has got the rights of its owner")
	}

	l.Exec("n1", "SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
	l.Exec("n1", "INSERT INTO t (id) VALUES (-1)")
	if _, found, err := l.Engine.FirstCommit(t.Context(), "n1", "s", time.Now().Add(-time.Hour)); err != nil || !found {
		t.Errorf("no commit is found beside its column list: %v", err)
	}
}

func TestKeysThatAreNoReplicaIdentity(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := workflowtest.With(t.Context(), t, localpg.Options{Schema: []string{`
		CREATE TABLE late (id int PRIMARY KEY DEFERRABLE);
		CREATE TABLE whole (id int PRIMARY KEY DEFERRABLE); ALTER TABLE whole REPLICA IDENTITY FULL;
		CREATE TABLE indexed (id int NOT NULL UNIQUE); ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_id_key;
		CREATE TABLE orphan (id int NOT NULL UNIQUE); ALTER TABLE orphan REPLICA IDENTITY USING INDEX orphan_id_key;
		ALTER TABLE orphan DROP CONSTRAINT orphan_id_key`}})

	n1 := survey.Survey{Config: l.Config, Engine: l.Engine, Servers: l.Servers}.Read(t.Context(), l.Engine.ObserveAll(t.Context())).Servers["n1"]
	l.Must(n1.Err)
	if got, want := fmt.Sprint(n1.Keyless), "[{public.late default} {public.orphan index}]"; got != want {
		t.Errorf("the tables without a key are %s, want %s", got, want)
	}
}
