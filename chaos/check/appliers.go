package check

import (
	"encoding/json"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/events"
	"healer/topology"
)

// hold is a series of samples that show a session with a lock. It had taken the lock when the first one had been read,
// and did not release it before the last one was asked for.
type hold struct {
	session     string
	from, until time.Duration
}

// oneApplier: at any time at most one session applies an origin's transactions on a
// server. Two holds contradict that if neither can have ended before the other began.
func oneApplier(f *facts) (found []string) {
	for _, n := range f.Nodes {
		for _, from := range f.Nodes {
			all, overlap := f.holds(n, from), false
			var sessions []string
			for i, a := range all {
				overlap = overlap || slices.ContainsFunc(all[:i], func(b hold) bool { return a.from < b.until && b.from < a.until })
				sessions = append(sessions, fmt.Sprintf("%s from %s", a.session, a.from.Round(time.Millisecond)))
			}
			if overlap {
				found = append(found, fmt.Sprintf("several sessions at a time recovered %s on %s: %s", from, n, strings.Join(sessions, ", ")))
			}
		}
	}
	return found
}

// holds returns those of the lock of an origin on a server. A session may take it again.
func (f *facts) holds(node, from string) (all []hold) {
	var open map[history.Applier]int
	for _, s := range f.samples[node] {
		now := map[history.Applier]int{}
		for _, a := range s.Appliers {
			if a.Origin != from {
				continue
			}
			i, lasts := open[a]
			if !lasts {
				i, all = len(all), append(all, hold{session: a.Session, from: s.At})
			}
			all[i].until, now[a] = s.Asked, i
		}
		open = now
	}
	return all
}

// entry has the fields that are used of a journal entry.
type entry struct {
	Event    string        `json:"event"`
	Seq      int           `json:"seq"`
	At       time.Time     `json:"at"`
	Run      string        `json:"run"`
	Recovery string        `json:"recovery"`
	Agent    string        `json:"agent"`
	Node     string        `json:"node"`
	State    string        `json:"state"`
	Duration time.Duration `json:"duration"`
	Step     *struct {
		ID     string `json:"id"`
		Kind   string `json:"kind"`
		Node   string `json:"node"`
		Target string `json:"target"`
	} `json:"step"`
	Plan *struct {
		Lanes []lane `json:"lanes"`
	} `json:"plan"`
	Figures map[string]int64 `json:"figures"`
	Error   string           `json:"error"`
}

// lane has the fields that are used of a plan's lane: the gap on a target, in the lost
// node's LSNs.
type lane struct {
	Target string       `json:"target"`
	From   topology.LSN `json:"from"`
	To     topology.LSN `json:"to"`
}

// entriesOf returns the entries of all journals by run, in order.
func (f *facts) entriesOf() map[string][]entry {
	runs := map[string][]entry{}
	for _, e := range f.Events {
		if e.Kind() != events.JournalEntry {
			continue
		}
		var x entry
		if json.Unmarshal(e.Data, &x) == nil {
			runs[x.Run] = append(runs[x.Run], x)
		}
	}
	for _, of := range runs {
		sort.SliceStable(of, func(i, j int) bool { return of[i].Seq < of[j].Seq })
	}
	return runs
}
