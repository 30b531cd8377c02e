package check

import (
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/events"
)

// facts is a run with indexes that several checkers use.
type facts struct {
	Run
	byID map[string]history.Transaction
	// journals has each survivor's journal by transaction, received the transactions that
	// any of them has, sorted.
	journals map[string]map[string]history.Entry
	received []string
	// samples are by node, in the order of time.
	samples map[string][]history.Sample
	// stranded are the origins for which survivors may remain behind: what their recovery
	// needs was destroyed, and the recovery was refused.
	stranded map[string]bool
	// forks are by client.
	forks map[string]fork
}

func gather(r Run) *facts {
	f := &facts{
		Run: r, byID: map[string]history.Transaction{}, journals: map[string]map[string]history.Entry{},
		samples: map[string][]history.Sample{}, stranded: map[string]bool{},
	}
	for _, t := range r.Transactions {
		f.byID[t.ID] = t
	}
	all := map[string]bool{}
	for _, s := range r.Servers {
		f.journals[s.Node] = map[string]history.Entry{}
		for _, e := range s.Journal {
			f.journals[s.Node][e.Transaction] = e
			all[e.Transaction] = true
		}
	}
	f.received = slices.Sorted(maps.Keys(all))
	for _, s := range r.Samples {
		f.samples[s.Node] = append(f.samples[s.Node], s)
	}
	for _, of := range f.samples {
		sort.SliceStable(of, func(i, j int) bool { return of[i].At < of[j].At })
	}
	for _, x := range r.Faults {
		for _, origin := range x.Destroys {
			refused := slices.ContainsFunc(r.Events, func(e events.Event) bool { return e.Kind() == events.RecoveryRefused && e.Subject == origin })
			f.stranded[origin] = refused && !f.readmitted(origin)
		}
	}
	f.forks = f.findForks()
	return f
}

// never is later than any time.
const never = time.Duration(1<<63 - 1)

// ended returns when a transaction had certainly ended: if its client does not know, when
// it was first seen on a server.
func (f *facts) ended(t history.Transaction) time.Duration {
	if t.Outcome != history.Unknown {
		return t.Ended
	}
	client := history.ClientID(t.Node, t.Client)
	first := never
	for _, of := range f.samples {
		i := slices.IndexFunc(of, func(s history.Sample) bool { return s.Seen[client] >= t.Sequence })
		if i >= 0 {
			first = min(first, of[i].At)
		}
	}
	return first
}

// at returns when an event happened; false if its agent's clock differed from the run's, or if it is of a run
// before: agents publish again what the stream has lost.
func (f *facts) at(e events.Event) (time.Duration, bool) {
	agent := e.Source[strings.LastIndex(e.Source, "/")+1:]
	for _, x := range f.Faults {
		if slices.Contains(x.Skewed, agent) {
			return 0, false
		}
	}
	at := e.Time.Sub(f.Start)
	return at, at > -leeway
}

// promised reports whether a transaction was acknowledged by a node that is there at the end, and was never
// without a server that held it.
func (f *facts) promised(t history.Transaction) bool {
	_, survives := f.journals[t.Node]
	return survives && t.Outcome == history.Committed && (!f.rewound(t.Node) || f.readmitted(t.Node) && !f.perished(t))
}

// counts reports whether the rows must show a transaction. The servers are asked only where its client
// cannot know: the answer to COMMIT was lost, or the node that gave it.
func (f *facts) counts(t history.Transaction) bool {
	_, received := slices.BinarySearch(f.received, t.ID)
	return f.promised(t) || received && t.Outcome != history.Failed
}

// rewritten reports whether the commit timestamps of a table's rows may be those of a migration.
func (f *facts) rewritten(table string) bool {
	return slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool { return x.Rewritten == table })
}

// excused reports whether the origin's transactions may be missing.
func (f *facts) excused(origin string) bool { return f.stranded[origin] }

// rewound reports whether a fault reset the node to an older state.
func (r Run) rewound(node string) bool {
	return slices.ContainsFunc(r.Faults, func(x history.FaultRecord) bool { return slices.Contains(x.Rewinds, node) })
}

// readmitted reports whether a node is back with another history than that of the others, so that
// everybody must have both.
func (f *facts) readmitted(node string) bool {
	return f.gone(node) > 0 && !f.lost(node)
}

// originOf returns the node in a transaction's id.
func originOf(id string) string {
	node, _, _ := strings.Cut(id, "/")
	return node
}
