package permit

import (
	"fmt"
	"testing"

	"healer/planner"
	"healer/topology"
)

type change func(*Request)

func work(w Work) change         { return func(r *Request) { r.Work = w } }
func mode(m planner.Mode) change { return func(r *Request) { r.Orders.Policy.Mode = m } }
func paused(node string) change  { return func(r *Request) { r.Orders.Paused = []string{node} } }
func serviced(n string) change   { return func(r *Request) { r.Orders.Policy.Maintenance = []string{n} } }
func approved(h Hold) change     { return func(r *Request) { r.Approved = []Hold{h} } }
func among(n ...string) change   { return func(r *Request) { r.Among = n } }
func operator(r *Request)        { r.Automatic, r.Work = false, Verify }
func begun(r *Request)           { r.Begun = true }
func held(r *Request)            { r.Held = []Hold{Large} }
func fenced(r *Request)          { r.Mesh.Nodes[0].Fences = []topology.Fence{{Origin: "n3"}} }
func down(r *Request)            { r.Mesh.Nodes[2].Reachable = false }

func ahead(r *Request) {
	r.Mesh.Nodes[1].Subscriptions = []topology.Subscription{{Provider: "n3", Enabled: true}}
}

func size(before, now, of int64) change {
	return func(r *Request) { r.Replaced, r.Replaces, r.TableRows = before, now, of }
}

// gap gives n1 a mark for n3 that ends at 20.
func gap(progress topology.LSN) change {
	return func(r *Request) {
		r.Mesh.Nodes[0].Gaps = []topology.GapMark{{Origin: "n3", From: 10, To: 20}}
		r.Mesh.Nodes[0].Subscriptions = []topology.Subscription{{Provider: "n3", Progress: progress}}
	}
}

func TestDecide(t *testing.T) {
	observe, advise, all, survivors := mode(planner.ModeObserve), mode(planner.ModeAdvise), size(0, 1000, 1000), among("n1", "n2")
	for want, cases := range map[string]map[string][]change{
		"": {
			"an ordinary conflict":       {},
			"an operator, whatever else": {operator, observe, paused(""), serviced("n1"), all},
			"another node is paused":     {paused("n2"), serviced("n2")},
			"a plan finishes":            {work(Recovery), paused(""), fenced, gap(15)},
			"lent rows are taken back":   {work(Unblock), begun, paused(""), all},
			"an approved plan":           {work(Rejoin), advise, all},
			"approved in advise":         {advise, approved(Advised)},
			"approved although large":    {advise, all, held, approved(Large)},
			"all of a small table":       {size(0, 100, 100)},
			"exactly the share":          {size(200, 50, 1000)},
			"rows are only added":        {size(250, 0, 0), held},
			"no limit":                   {size(5000, 1, 10), func(r *Request) { r.Percent = 100 }},
			"the fence of another":       {operator, survivors, fenced, down},
			"a gap that is carried":      {operator, survivors, fenced, gap(20)},
			"its own gap":                {operator, survivors, gap(15), func(r *Request) { r.Carries = "n3" }},
		},
		CodeObserve:                {"drift": {observe, approved(Large)}, "a plan": {observe, work(Recovery)}},
		CodePaused:                 {"all": {paused(""), begun, approved(Large)}, "the node": {paused("n1")}, "lending": {work(Unblock), paused("")}},
		CodeMaintenance:            {"the node": {serviced("n1")}},
		CodeHeld + string(Advised): {"drift": {advise}, "rows are only added": {advise, size(0, 0, 0)}},
		CodeHeld + string(Large): {
			"one more than few":   {size(0, 101, 101)},
			"batches add up":      {size(250, 1, 1000)},
			"a recovery":          {work(Recovery), all},
			"a readmission":       {work(Readmit), all},
			"no nibbling":         {held},
			"a few were approved": {advise, approved(Advised), all},
		},
		"node_fenced":      {"among": {operator, fenced}, "drift": {fenced}, "one reads from it": {operator, survivors, fenced, ahead}},
		"node_unreachable": {"among": {operator, work(Undo), down}},
		"recovery_running": {
			"not all carried":    {operator, survivors, gap(19)},
			"of others":          {operator, among("n2", "n4"), gap(19)},
			"with the lost node": {operator, gap(20)},
			"an agent":           {survivors, gap(20)},
		},
	} {
		for name, changes := range cases {
			r := Request{Work: Drift, Automatic: true, Among: []string{"n1", "n2", "n3"}, Nodes: []string{"n1"}, Replaces: 1, Percent: 25}
			r.Orders.Policy.Mode = planner.ModeAuto
			for _, n := range r.Among {
				r.Mesh.Nodes = append(r.Mesh.Nodes, topology.NodeState{Name: n, Reachable: true})
			}
			for _, c := range changes {
				c(&r)
			}
			got := ""
			if hold, f := Decide(r); f != nil {
				got = f.Code + string(hold)
				if Withheld(fmt.Errorf("table: %w", f)) != (f.Class == topology.Permanent) {
					t.Errorf("%s: Withheld is wrong about %v", name, f)
				}
			}
			if got != want {
				t.Errorf("%s: %q, want %q", name, got, want)
			}
		}
	}
}
