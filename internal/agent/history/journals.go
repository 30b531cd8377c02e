package history

import (
	"slices"
	"sync"

	"healer/executor"
)

// maxRuns is how many runs of all agents are kept, in addition to this agent's own journal.
const maxRuns = 500

// journals holds the journal entries of all agents' runs, as received from the event stream.
type journals struct {
	mu      sync.Mutex
	entries map[string][]executor.Entry
	// order lists the runs of plans in the order in which their first entries arrived.
	order []string
}

// add adds an entry. If there are too many runs, the oldest is dropped.
func (b *journals) add(e executor.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.entries == nil {
		b.entries = map[string][]executor.Entry{}
	}
	if _, known := b.entries[e.Run]; !known {
		b.order = append(b.order, e.Run)
		if len(b.order) > maxRuns {
			delete(b.entries, b.order[0])
			b.order = slices.Delete(b.order, 0, 1)
		}
	}
	b.entries[e.Run] = append(b.entries[e.Run], e)
}

// of returns the entries of one run of a plan.
func (b *journals) of(run string) []executor.Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.entries[run])
}

// all returns every entry, run by run.
func (b *journals) all() []executor.Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []executor.Entry
	for _, run := range b.order {
		out = append(out, b.entries[run]...)
	}
	return out
}

// unended returns the entries of the runs for which no end has been recorded.
func (b *journals) unended() (out []executor.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, run := range b.order {
		if !slices.ContainsFunc(b.entries[run], func(e executor.Entry) bool { return e.Event == executor.EntryEnd }) {
			out = append(out, b.entries[run]...)
		}
	}
	return out
}
