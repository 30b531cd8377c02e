package gossip

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// missedAfter is how long an agent is missing before that is reported: agents of a
// cluster start one after another.
const missedAfter = 10 * time.Second

// Missing is a configured agent that is not among the living ones.
type Missing struct {
	Name string
	// Addr is its configured address.
	Addr string
	// Since is when the agent went missing.
	Since time.Time
	// Problem is why the last attempt to reach it failed; empty when it answered, or
	// none has ended yet.
	Problem string
}

// absence keeps which agents are missing, and why.
type absence struct {
	log *slog.Logger

	mu     sync.Mutex
	by     map[string]Missing
	logged map[string]bool
}

func newAbsence(log *slog.Logger) *absence {
	return &absence{log: log, by: map[string]Missing{}, logged: map[string]bool{}}
}

// update sets which agents are missing now.
func (a *absence) update(missing []Member, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	was := a.by
	a.by = map[string]Missing{}
	for _, m := range missing {
		known, ok := was[m.Name]
		if !ok {
			known = Missing{Name: m.Name, Addr: m.Addr, Since: now}
		}
		a.by[m.Name] = known
		if now.Sub(known.Since) >= missedAfter && known.Problem != "" && !a.logged[m.Name] {
			a.logged[m.Name] = true
			a.log.Warn("no contact with an agent", "member", m.Name, "address", m.Addr, "error", known.Problem,
				"remedy", "start that agent; if it is running, allow TCP and UDP to that address, or check where it listens (`listen` in the configuration file)")
		}
	}
	for name := range a.logged {
		if _, missing := a.by[name]; !missing {
			delete(a.logged, name)
		}
	}
}

// tried notes how an attempt to reach a missing agent has ended.
func (a *absence) tried(name string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	m, ok := a.by[name]
	if !ok {
		return
	}
	m.Problem = ""
	if err != nil {
		// memberlist makes a list of the one error.
		m.Problem = strings.TrimSpace(cmp.Or(errors.Unwrap(err), err).Error())
	}
	a.by[name] = m
}

// long returns the agents that have been missing for a while, by name.
func (a *absence) long(now time.Time) []Missing {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := make([]Missing, 0, len(a.by))
	for _, m := range a.by {
		if now.Sub(m.Since) >= missedAfter {
			out = append(out, m)
		}
	}
	slices.SortFunc(out, func(a, b Missing) int { return cmp.Compare(a.Name, b.Name) })
	return out
}
