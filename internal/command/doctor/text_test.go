package doctor

import (
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/health"
	"healer/topology"
)

func TestText(t *testing.T) {
	now := time.Now()
	clock := topology.ClockReading{Time: now, Sent: now, Received: now.Add(2 * time.Millisecond)}
	r := health.Facts{Config: config.Config{Nodes: []config.Node{{Name: "n1"}, {Name: "n2"}}}, Clocks: health.Clocks{"n1": clock}}
	r.Observation.Nodes = []topology.NodeState{
		{Name: "n1", Reachable: true, Version: 180004, Subscriptions: []topology.Subscription{{Provider: "n2", Enabled: true}}},
		{Name: "n2", Problem: "refused"},
	}
	far := api.RoundTrip{Agent: "n2", Node: "n1", Time: api.Duration(80 * time.Millisecond), Variation: api.Duration(3 * time.Millisecond)}
	r.Agents = map[string]api.Status{"n1": {RoundTrips: []api.RoundTrip{far}}, "n2": {RoundTrips: []api.RoundTrip{far}}}
	var text strings.Builder
	reportOf("app", r).write(&text)
	got := text.String()
	for _, want := range []string{
		"n1  PostgreSQL 18.4\n  no problems\n",
		"n2  not reachable\n  blocking  unreachable: the server cannot be queried: refused\n            start the server",
		"\nround trips\n  to n1: from here 2.0 ms, from n2 80 ± 3 ms\n",
		"\ncluster app\n  warning   no_witness: ", "\napp: 1 blocking, 1 warning\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
}
