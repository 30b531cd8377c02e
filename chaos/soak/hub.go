package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"healer/chaos/fault"
	"healer/chaos/scenario"
	"healer/events"
	"healer/executor"
)

// hub receives events as they happen, so that faults can wait for them.
type hub struct {
	mu   sync.Mutex
	seen []moment
	// events are all events except journal entries.
	events []events.Event
	roles  map[scenario.Role]string
	more   chan struct{}
}

// moment is an event with its name in schedules and the roles at that time.
type moment struct {
	name  string
	roles map[scenario.Role]string
}

func newHub() *hub { return &hub{roles: map[scenario.Role]string{}, more: make(chan struct{})} }

// add adds an event.
func (h *hub) add(e events.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	name := string(e.Kind())
	if e.Kind() == events.JournalEntry {
		var x executor.Entry
		if json.Unmarshal(e.Data, &x) != nil {
			return
		}
		h.setRole(scenario.Victim, x.Node)
		h.setRole(scenario.Actor, x.Agent)
		if x.Plan != nil {
			h.setRole(scenario.Source, x.Plan.Source)
		}
		if x.Step == nil || x.Event != "intent" {
			return
		}
		if x.Step.Target != "" {
			h.setRole(scenario.Source, x.Step.Node)
			h.setRole(scenario.Laggard, x.Step.Target)
		}
		name = "step " + string(x.Step.Kind)
	} else {
		h.events = append(h.events, e)
		if strings.HasPrefix(name, "recovery.") {
			h.setRole(scenario.Victim, e.Subject)
			h.setRole(scenario.Actor, e.Source[strings.LastIndexByte(e.Source, '/')+1:])
		}
	}
	h.seen = append(h.seen, moment{name, maps.Clone(h.roles)})
	close(h.more)
	h.more = make(chan struct{})
}

func (h *hub) setRole(r scenario.Role, node string) {
	if node != "" {
		h.roles[r] = node
	}
}

// until waits until cond holds or ctx ends, and reports which. It calls cond under the lock, after every event.
func (h *hub) until(ctx context.Context, cond func() bool) bool {
	for {
		h.mu.Lock()
		holds, more := cond(), h.more
		h.mu.Unlock()
		if holds {
			return true
		}
		select {
		case <-more:
		case <-ctx.Done():
			return false
		}
	}
}

// await returns the first moment of a name; false when ctx ends before.
func (h *hub) await(ctx context.Context, name string) (first moment, came bool) {
	came = h.until(ctx, func() bool {
		i := slices.IndexFunc(h.seen, func(m moment) bool { return m.name == name })
		if i >= 0 {
			first = h.seen[i]
		}
		return i >= 0
	})
	return first, came
}

// awaitAll waits until all expected events have come; it returns those that are missing
// when ctx ends.
func (h *hub) awaitAll(ctx context.Context, x scenario.Expect) []string {
	h.until(ctx, func() bool { return len(x.Missing(h.events)) == 0 })
	return x.Missing(h.all())
}

// checkStream returns an error if a received event is not among these.
func (h *hub) checkStream(of []events.Event) error {
	there := map[string]bool{}
	for _, e := range of {
		there[e.ID] = true
	}
	for _, e := range h.all() {
		if !there[e.ID] {
			return fmt.Errorf("%s of %s (%s) was received, but is not in the stream", e.Kind(), e.Subject, e.ID)
		}
	}
	return nil
}

// all returns the events so far.
func (h *hub) all() []events.Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.events
}

// count returns how many events there were of each kind.
func (h *hub) count() map[string]int {
	out := map[string]int{}
	for _, e := range h.all() {
		out[string(e.Kind())]++
	}
	return out
}

// resolve replaces roles by nodes; false if no node had one of them, or if two are the
// same node.
func (m moment) resolve(f fault.Fault) (fault.Fault, bool) {
	for _, name := range []*string{&f.Node, &f.Peer} {
		if scenario.IsRole(*name) {
			*name = m.roles[scenario.Role(*name)]
			if *name == "" {
				return f, false
			}
		}
	}
	return f, f.Node != f.Peer || f.Node == "" || f.Link == fault.SQL
}
