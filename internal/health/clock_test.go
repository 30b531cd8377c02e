package health

import (
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/topology"
)

// reading is that of a clock which is ahead by skew. The query is sent after a while, and takes there and back.
func reading(skew, after, there, back time.Duration) topology.ClockReading {
	sent := time.Unix(1000, 0).Add(after)
	return topology.ClockReading{Sent: sent, Time: sent.Add(there + skew), Received: sent.Add(there + back)}
}

// assessed is the state and the reasons of a cluster that is well but for the findings of these facts.
func assessed(f Facts) (api.State, string) {
	s := api.Status{At: time.Unix(1000, 0), Mode: "observe", NATS: api.NATS{Connected: true, StreamReady: true}}
	found := ByNode(f)
	for _, name := range f.Observation.Names() {
		s.Nodes = append(s.Nodes, api.Node{Name: name, Life: api.LifeUp, AgentAlive: true, Reachable: true, Findings: found[name]})
	}
	state, reasons := api.Assess(s)
	return state, strings.Join(reasons, "; ")
}

func TestClockSkewInTheStatus(t *testing.T) {
	t.Parallel()
	const ms, s = time.Millisecond, time.Second
	for name, c := range map[string]struct {
		n2   topology.ClockReading
		want string
	}{
		"ahead":                         {reading(2*time.Minute, 0, ms, ms), "n2: the clock of n2 is 2m0s ahead of the clock of n1"},
		"behind":                        {reading(-1100*ms, 0, ms, ms), "n1: the clock of n1 is 1.1s ahead of the clock of n2"},
		"far away, and ahead":           {reading(1500*ms, 0, 150*ms, 150*ms), "n2: the clock of n2 is 1.5s ahead"},
		"by less than a second":         {reading(900*ms, 0, ms, ms), ""},
		"the query is late":             {reading(0, 0, 4*s, ms), ""},
		"the answer is late":            {reading(0, 0, ms, 4*s), ""},
		"asked long after the others":   {reading(0, 4*s, ms, ms), ""},
		"a small skew and a late query": {reading(900*ms, 0, 4*s, 0), ""},
	} {
		f := healthy()
		f.Clocks["n2"] = c.n2
		state, why := assessed(f)
		if (state == api.Healthy) != (c.want == "") || !strings.HasPrefix(why, c.want) {
			t.Errorf("%s: %s: %s; want %q", name, state, why, c.want)
		}
	}
}

func TestOneSlowAnswerDoesNotHideASkew(t *testing.T) {
	t.Parallel()
	const ms, s = time.Millisecond, time.Second
	f := healthy()
	f.Clocks = nil
	for i, step := range []struct {
		at, skew, took time.Duration
		want           api.State
	}{
		{0, 2 * s, ms, api.Degraded},
		{s, 2 * s, 3 * s, api.Degraded},
		{5 * s, 0, 10 * ms, api.Healthy},
		{6 * s, 2 * s, ms, api.Degraded},
		{7*s + keepClocks, 0, 3 * s, api.Healthy},
	} {
		f.Clocks = f.Clocks.Update(Clocks{"n1": reading(0, step.at, ms, ms), "n2": reading(step.skew, step.at, ms, step.took)})
		if state, why := assessed(f); state != step.want {
			t.Errorf("step %d: %s: %s", i, state, why)
		}
	}
}
