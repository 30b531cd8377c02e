package repairs

import (
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/control"
	"healer/internal/data/repair/repairs/permit"
	"healer/topology"
)

func TestAnUnsavedDropIsHeld(t *testing.T) {
	orders := control.NewStore(nil, func([]control.Entry) error { return nil })
	g := ForAgent(new(config.Defaults()), nil, nil, Agent{Name: "n1", DataDir: t.TempDir(), Control: orders, Held: func(topology.HeldRepair) {}})
	admit := func(what string) error { return g.Begin(Purpose{}).AdmitUnsaved(what, "it is too large") }
	if err := admit("column public.t.a"); !permit.Withheld(err) || len(g.Held()) != 1 || !strings.HasPrefix(g.Held()[0].Remedy, "to drop it permanently") {
		t.Fatalf("%v; held are %v", err, g.Held())
	}
	approval, err := g.Approval(g.Held()[0].ID, time.Now())
	if err == nil {
		_, err = orders.Set(approval, time.Now())
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := admit("column public.t.a"); err != nil || len(g.Held()) > 0 {
		t.Errorf("after the approval: %v; held are %v", err, g.Held())
	}
	if err := admit("column public.t.b"); !permit.Withheld(err) {
		t.Errorf("another column: %v", err)
	}
}
