package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"sync"

	"healer/chaos/fault"
	"healer/chaos/scenario"
	"healer/events"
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

// entry has the fields that are used of a journal entry and of a plan.
type entry struct {
	Event string `json:"event"`
	Agent string `json:"agent"`
	Node  string `json:"node"`
	Plan  *struct {
		Source string `json:"source"`
	} `json:"plan"`
	Step *struct {
		Kind   string `json:"kind"`
		Node   string `json:"node"`
		Target string `json:"target"`
	} `json:"step"`
}

// add adds an event.
func (h *hub) add(e events.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	name := string(e.Kind())
	if e.Kind() == events.JournalEntry {
		var x entry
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
		name = "step " + x.Step.Kind
	} else {
		h.events = append(h.events, e)
		if strings.HasPrefix(name, "recovery.") {
			h.setRole(scenario.Victim, e.Subject)
			h.setRole(scenario.Actor, e.Source[strings.LastIndexByte(e.Source, '/')+1:])
		}
	}
	roles := map[scenario.Role]string{}
	maps.Copy(roles, h.roles)
	h.seen = append(h.seen, moment{name, roles})
	close(h.more)
	h.more = make(chan struct{})
}

func (h *hub) setRole(r scenario.Role, node string) {
	if node != "" {
		h.roles[r] = node
	}
}

// await returns the first moment of a name; false when ctx ends before.
func (h *hub) await(ctx context.Context, name string) (moment, bool) {
	for from := 0; ; {
		h.mu.Lock()
		seen, more := h.seen, h.more
		h.mu.Unlock()
		for ; from < len(seen); from++ {
			if seen[from].name == name {
				return seen[from], true
			}
		}
		select {
		case <-more:
		case <-ctx.Done():
			return moment{}, false
		}
	}
}

// awaitAll waits until all expected events have come; it returns those that are missing
// when ctx ends.
func (h *hub) awaitAll(ctx context.Context, x scenario.Expect) []string {
	for {
		h.mu.Lock()
		received, more := h.events, h.more
		h.mu.Unlock()
		missing := x.Missing(received)
		if len(missing) == 0 {
			return nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return missing
		}
	}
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
