package repairs

import (
	"testing"
	"time"

	"healer/config"
	"healer/control"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// Batches and attempts add up, and a hold outlasts the agent until it is approved.
func TestALargeRepairIsHeld(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pg := pgtest.Server(t, localpg.ServerOptions{})
	_, err := pg.Exec(t.Context(), `CREATE TABLE "Odd" AS SELECT generate_series(1, 1000) id`)
	must(err)
	server, err := postgres.Open("n2", pg.DSN())
	must(err)
	defer server.Close()
	announced, orders := 0, control.NewStore(nil, func([]control.Entry) error { return nil })
	start := func() *Gate {
		return ForAgent(new(config.Defaults()), nil, map[string]*postgres.Server{"n2": server}, Agent{
			Name: "n2", DataDir: t.TempDir(), Control: orders, Held: func(topology.HeldRepair) { announced++ },
			Orders: func() planner.Orders { return planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto}} },
		})
	}
	g := start()
	attempt := func(rows int, held bool) {
		t.Helper()
		err := g.Begin(Purpose{Work: permit.Recovery, Node: "n1", Recovery: "r1"}).Admit(t.Context(),
			gate.Intent{Table: topology.TableName{Schema: "public", Name: "Odd"}, Nodes: []string{"n2"}, Rows: rows, Replaces: rows})
		if (err != nil) != held || permit.Withheld(err) != held || (len(g.Held()) == 1) != held {
			t.Fatalf("%d rows: %v; held are %v", rows, err, g.Held())
		}
	}
	attempt(150, false)
	_, err = pg.Exec(t.Context(), `DELETE FROM "Odd" WHERE id <= 150`)
	must(err)
	attempt(100, false)
	attempt(1, true)
	g = start()
	attempt(1, true)
	if announced != 1 {
		t.Errorf("the hold was announced %d times", announced)
	}
	e, err := g.Approval(g.Held()[0].ID, time.Now())
	must(err)
	_, err = orders.Set(e, time.Now())
	must(err)
	must(g.PlansOver(func(node string) bool { return node != "n1" }))
	attempt(750, false)
	must(g.PlansOver(func(node string) bool { return node == "n1" }))
	attempt(1, false)
	attempt(750, true)
}
