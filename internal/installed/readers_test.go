package installed_test

import (
	"errors"
	"slices"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/topology"
)

// warehouse is a server outside the mesh. It subscribes to n2, which only passes on what n1 records.
type warehouse struct {
	lab

	server pgtest.Lab
	rows   int
}

func (w *warehouse) run(sql string) { w.server.Exec("n1", sql) }

func (w *warehouse) subscribe(publication string) {
	w.run("CREATE SUBSCRIPTION warehouse CONNECTION " + db.QuoteLiteral(w.Mesh.Node("n2").DSN()) + " PUBLICATION " + publication + " WITH (copy_data = false)")
	w.reading(true)
}

func (w *warehouse) reading(want bool) {
	w.run("ALTER SUBSCRIPTION warehouse " + map[bool]string{true: "ENABLE", false: "DISABLE"}[want])
	w.Eventually("the slot's reader has come or gone", func() error {
		if pgtest.Value[bool](w.Lab, "n2", "SELECT active FROM pg_replication_slots WHERE slot_name = 'warehouse'") != want {
			return errors.New("not yet")
		}
		return nil
	})
}

// follows checks whether a statement on n1 is recorded, and that the warehouse gets the row after it.
func (w *warehouse) follows(recorded bool) {
	w.Helper()
	w.rows++
	w.Exec("n2", "SET healer.record_ddl = off; COMMENT ON TABLE first IS NULL; RESET healer.record_ddl")
	w.migrate("COMMENT ON TABLE first IS 'recorded'", "INSERT INTO first SELECT count(*) FROM first")
	if got := pgtest.Value[bool](w.Lab, "n2", "SELECT obj_description('first'::regclass) IS NOT NULL"); got != recorded {
		w.Errorf("recorded: %t, want %t", got, recorded)
	}
	w.reading(true)
	w.Eventually("the warehouse has the row", func() error {
		if pgtest.Value[int](w.server, "n1", "SELECT count(*) FROM first") != w.rows {
			return errors.New("not yet")
		}
		return nil
	})
}

func (w *warehouse) connect(prepared ...string) {
	w.mesh = journaltest.Observe(w.Lab, "postgres", journal.Settings{Record: true}, false)
	w.mesh.Prepared = prepared
	_, err := w.mesh.Connect(w.Context())
	w.Must(err)
}

func TestOutsideSubscriberGoesOn(t *testing.T) {
	t.Parallel()
	w := &warehouse{
		lab:    lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{roles}, Tables: []string{"first"}}), role: "app"},
		server: pgtest.NewLab(t, localpg.Options{Nodes: 1, Schema: []string{roles}}),
	}
	ofMesh := w.Text("n1", "SELECT subpublications[1] FROM pg_subscription")
	w.Exec("n2", `CREATE PUBLICATION "All" FOR ALL TABLES; CREATE PUBLICATION one FOR TABLE first`)

	t.Log("it is there first, and not connected when recording is to begin")
	w.subscribe(`"All"`)
	w.reading(false)
	w.connect()
	w.follows(false)
	w.connect()
	w.follows(false)

	t.Log("its node cannot be reached")
	for i := range w.mesh.Nodes {
		w.mesh.Nodes[i].Reachable = w.mesh.Nodes[i].Name != "n2"
	}
	_, err := w.mesh.Connect(t.Context())
	w.Must(err)
	w.follows(false)

	t.Log("it reads a publication without the journal, connected or not")
	w.run("DROP SUBSCRIPTION warehouse")
	w.subscribe("one")
	w.connect()
	w.reading(false)
	w.connect()
	w.follows(true)

	t.Log("a recovery slot that is newer than the observation is no reader")
	w.Exec("n2", "SELECT pg_create_logical_replication_slot('"+topology.SeedSlotName("app", "n2", "n1")+"', 'pgoutput')")
	_, err = w.mesh.Connect(t.Context())
	w.Must(err)
	w.follows(true)

	t.Log("it comes later, and reads the mesh's own publication")
	w.run("DROP SUBSCRIPTION warehouse")
	w.run(journal.SubscriberSQL)
	w.subscribe(ofMesh)
	w.connect()
	w.follows(false)
	n2 := w.mesh.Nodes[1]
	found, err := journal.ReadReaders(t.Context(), w.mesh.Servers[n2.Name], n2, journal.Settings{Publications: []string{ofMesh}})
	if err != nil || !slices.Equal(found.Exposed, []string{"warehouse"}) || !slices.Equal(found.Publications, []string{"All"}) {
		t.Errorf("found %+v, %v", found, err)
	}

	t.Log("it is prepared")
	w.connect("warehouse")
	w.follows(true)
}
