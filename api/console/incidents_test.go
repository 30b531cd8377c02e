package console_test

import (
	"fmt"
	"strings"
	"time"

	"healer/api"
	"healer/events"
)

// journal makes up the runs of a cluster, oldest first.
type journal struct {
	now  time.Time
	runs []api.Run
}

// add appends a run. plan is "kind node incarnation", a step is "kind [node [target]]", and state may end in ": error".
func (j *journal) add(ago time.Duration, plan, state string, steps ...string) {
	const stepTime = 200 * time.Millisecond
	p := strings.SplitN(plan, " ", 3)
	r := api.Run{Run: fmt.Sprint("run", len(j.runs)), Agent: "n1", Incarnation: p[2]}
	r.ID, r.Kind, r.Node, r.Started = events.Hash(p...), p[0], p[1], j.now.Add(-ago)
	r.State, r.Error, _ = strings.Cut(state, ": ")
	for _, step := range steps {
		s := append(strings.Fields(step), "", "")
		r.Steps = append(r.Steps, api.RunStep{
			Kind: s[0], Node: s[1], Target: s[2], State: "done", Attempts: 1, Started: r.Started.Add(time.Duration(r.Duration)), Duration: api.Duration(stepTime),
		})
		r.Duration += api.Duration(stepTime)
	}
	j.runs = append(j.runs, r)
}

// incidentsScene is a mesh with a busy day behind it.
func incidentsScene() *scene {
	const hour, minute, locked = time.Hour, time.Minute, "failed: n2: a session locks public.orders"
	s := mesh()
	j := journal{now: s.At}
	j.add(30*hour, "relay n1 n2", "verified")
	for i := range 3 {
		j.add(20*hour-time.Duration(i)*minute, "recovery n3 4", locked)
	}
	j.add(20*hour-5*minute, "recovery n3 4", "verified", "fence n1", "fence n2", "observe", "clone n1 n2", "subscribe n1 n2", "verify n1", "release n2")
	j.add(20*hour-5*minute, "recovery n3 4", "yielded")
	j.add(12*hour, "rejoin n3 4", "verified", "check n3", "unfence n1", "unfence n2", "drain n1", "drain n2")
	j.add(12*hour-minute, "recovery n3 5", "verified")
	j.add(12*hour-2*minute, "rejoin n3 5", "verified")
	j.add(8*hour, "relay n1 n2", "verified")
	j.add(8*hour-minute, "relay n1 n2", "verified")
	j.add(6*hour, "link n1 duplicates a", "verified", "settle n1")
	j.add(5*hour, "link n2 duplicate_key from n1 at 0/30", locked)
	j.add(4*hour, "link n2 duplicate_key from n1 at 0/30", locked)
	j.add(9*minute, "schema n1 c", "verified")
	j.add(8*minute, "schema n1 d", locked)
	j.add(7*minute, "schema n1 d", locked)
	j.add(6*minute, "schema n1 e", "verified", "schema n2", "schema n3", "catch_up n1", "copy n1", "values n1", "build n2", "remove n2", "remove n3", "release n1")
	last := j.runs[len(j.runs)-1]
	return &scene{
		status: s, runs: j.runs,
		past: []event{{ago: 6 * minute, kind: events.RecoveryStep, node: "n1", plan: last.ID, data: map[string]any{"kind": "remove", "node": "n2", "state": "done"}}},
		want: map[string][]string{"#past": {"Schema change from n1", "run DDL on n2", "2 earlier runs failed"}, "#events": {"drop old objects on n2"}},
	}
}

// deployingScene is a mesh in which the second attempt of a schema change is running.
func deployingScene() *scene {
	s := mesh()
	j := journal{now: s.At}
	j.add(time.Minute, "schema n1 a", "failed: n2: a session locks public.orders")
	j.add(time.Second, "schema n1 a", "running", "schema n2", "schema n3")
	s.Current = &j.runs[1].Recovery
	return &scene{status: s, runs: j.runs, want: map[string][]string{
		"#verdict-title": {"Applying a schema change from n1"}, "#running": {"run DDL on n3"}, "#past summary": {"running", "1 retry"},
	}}
}
