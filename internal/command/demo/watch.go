package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/events"
	"healer/internal/concurrent/beat"
)

// arrival is an event with the time of its arrival.
type arrival struct {
	event events.Event
	at    time.Time
}

// watcher keeps the events, and lets the scenario wait for them.
type watcher struct {
	mu   sync.Mutex
	seen []arrival
}

func (w *watcher) arrived(e events.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = append(w.seen, arrival{e, time.Now()})
}

// since returns the events that have arrived since then.
func (w *watcher) since(then time.Time) []arrival {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.seen), func(s arrival) bool { return s.at.Before(then) })
}

// count returns the number of events by kind.
func (w *watcher) count() map[events.Kind]int {
	counts := map[events.Kind]int{}
	for _, s := range w.since(time.Time{}) {
		counts[s.event.Kind()]++
	}
	return counts
}

// await returns the first event of that kind about the node that has arrived since then. If ctx
// ends first, the error has the last refusals and failures.
func (w *watcher) await(ctx context.Context, since time.Time, kind events.Kind, node string) (arrival, error) {
	for {
		seen := w.since(since)
		for _, s := range seen {
			if s.event.Kind() == kind && s.event.Subject == node {
				return s, nil
			}
		}
		if !beat.Sleep(ctx, 10*time.Millisecond) {
			return arrival{}, fmt.Errorf("gave up waiting for the agents to report event %s for node %s%s: %w",
				kind, node, obstacles(seen), context.Cause(ctx))
		}
	}
}

// obstacles lists the last refusals and failures, which may be why an event did not arrive.
func obstacles(seen []arrival) string {
	var said []string
	for _, s := range seen {
		switch s.event.Kind() {
		case events.RecoveryRefused, events.RecoveryFailed, events.RecoveryCancelled:
			said = append(said, fmt.Sprintf("%s %s", s.event.Kind(), s.event.Data))
		}
	}
	if len(said) == 0 {
		return ""
	}
	return " (" + strings.Join(said[max(0, len(said)-3):], "; ") + ")"
}
