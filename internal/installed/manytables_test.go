package installed_test

import (
	"errors"
	"testing"
	"time"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestManyTablesGetTheirTriggersInTurns(t *testing.T) {
	t.Parallel()
	const (
		create = `DO $$BEGIN FOR i IN 1..50 LOOP EXECUTE 'CREATE TABLE t' || i || ' (id int PRIMARY KEY)'; END LOOP; END$$`
		left   = "SELECT count(*) FROM healer_ddl.misordered(true)"
		isOn   = "SELECT healer_ddl.settings() ? 'origins'"
	)
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{create}})}
	m := journaltest.Observe(l.Lab, "postgres", journal.Settings{Record: true, Places: 10}, false)
	m.Ordered = true
	connect := func(want error, tablesLeft, on string) {
		t.Helper()
		if _, err := m.Connect(l.Context()); !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
		l.expect("n1", left, tablesLeft)
		l.expect("n1", isOn, on)
	}

	t.Log("the shortest turn makes progress, even in a hurry, and the order is switched on after the last")
	m.Turn = time.Nanosecond
	m.Hurried = true
	connect(journal.ErrUnfinished, "30", "false")
	connect(journal.ErrUnfinished, "10", "false")
	connect(nil, "0", "true")

	t.Log("from then on, no table is checked in a hurry")
	l.Exec("n1", "SELECT healer_ddl.begin_own(), healer_ddl.set_order_triggers('t1', false)")
	connect(nil, "1", "true")
	m.Hurried = false
	connect(nil, "0", "true")
}

// When a node is lost, each agent reads the state of every other. The statistics may be older than the tables' triggers.
func TestStateDoesNotReadTheTriggersOfAllTables(t *testing.T) {
	t.Parallel()
	const create = `DO $$BEGIN FOR i IN 1..100 LOOP EXECUTE 'CREATE TABLE t' || i || ' (id int PRIMARY KEY)'; END LOOP; END$$`
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{create}, Conf: map[string]string{"autovacuum": "off"}})
	l.Exec("n1", installed.Script("postgres"))
	l.Exec("n1", `CREATE FUNCTION rows_read() RETURNS bigint LANGUAGE plpgsql AS $$DECLARE
		counted text := $q$SELECT pg_stat_get_xact_tuples_returned('pg_depend'::regclass) + pg_stat_get_xact_tuples_returned(
			'pg_depend_depender_index'::regclass) + pg_stat_get_xact_tuples_returned('pg_depend_reference_index'::regclass)$q$;
		before bigint;
		after bigint;
	BEGIN
		PERFORM healer_ddl.order_tables(ARRAY(SELECT healer_ddl.misordered(true)::oid), true, true);
		EXECUTE counted INTO before;
		PERFORM healer_ddl.state();
		EXECUTE counted INTO after;
		RETURN after - before;
	END$$`)
	if rows := pgtest.Value[int64](l, "n1", "SELECT rows_read()"); rows >= 100 {
		t.Errorf("%d dependencies were read", rows)
	}
}
