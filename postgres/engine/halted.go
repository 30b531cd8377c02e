package engine

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// CodeHalted is the fault code for waiting on a subscription that PostgreSQL (disable_on_error) or an extension has disabled
// because of an error. The Fault wraps a *Halted.
const CodeHalted = "disabled_on_error"

// Halted identifies a subscription that its engine has disabled because of an error.
type Halted struct {
	Node, Subscription string
	// Engine is the extension's name, or empty for native replication. The extensions' workers fail on missing rows, and
	// PostgreSQL's on rows that already exist.
	Engine string
	// At is the subscription's progress before the error.
	At topology.LSN
}

// Error implements error.
func (h *Halted) Error() string {
	if h.Engine != "" {
		return fmt.Sprintf("%s has disabled subscription %q after an error", h.Engine, h.Subscription)
	}
	return fmt.Sprintf("PostgreSQL has disabled subscription %q after an error (disable_on_error)", h.Subscription)
}

func (h *Halted) fault(d Dialect) *topology.Fault {
	return codes.New(CodeHalted).On(h.Node).
		Remedyf("fix the error shown in the server log of %s (a plain DELETE of a conflicting row would replicate to "+
			"all nodes), then run there: %s", h.Node, d.Enable(h.Subscription)).
		Wrap(h)
}

// failing identifies a subscription by its node and OID.
type failing struct {
	node string
	id   uint32
}

// halted reports whether a subscription was disabled by PostgreSQL and not by an operator. The catalogs do not record that, so
// it is inferred: the subscription has disable_on_error, and its error count has risen since it was last seen enabled. Any
// error disables it, even a broken connection. The answer is unknown for a subscription that was never seen enabled, unless an
// extension has recorded the reason.
func (e *Engine) halted(node string, s Subscription) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	before, known := e.failures[node][s.ID]
	if s.Enabled {
		if e.failures[node] == nil {
			e.failures[node] = make(map[uint32]int64)
		}
		// The query may see the new error count while its snapshot still shows the subscription enabled. So a higher count is
		// accepted as the new value to compare with only when it is seen twice.
		of := failing{node, s.ID}
		if known && s.DisableOnError && s.Failures > max(before, -before-1) && e.risen[of] != s.Failures {
			e.risen[of] = s.Failures
			return false
		}
		delete(e.risen, of)
		e.failures[node][s.ID] = s.Failures
		return s.Halted // an extension's worker may keep failing instead
	}
	if s.Failures < before {
		before = 0 // a crash has reset the server's statistics
	}
	if known && s.DisableOnError && s.Failures > before {
		e.failures[node][s.ID] = -s.Failures - 1 // negative, so that the answer survives a reset of the statistics
		return true
	}
	return s.Halted
}

// Failures returns, by node and subscription, the apply error count from when the subscription was last seen enabled. Pass it
// to New after a restart.
func (e *Engine) Failures() map[string]map[uint32]int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := make(map[string]map[uint32]int64, len(e.failures))
	for node, subs := range e.failures {
		out[node] = maps.Clone(subs)
	}
	return out
}

// PresumeHalted is for one-off commands, which have never seen the subscriptions enabled. After the call, a disabled
// subscription with disable_on_error counts as disabled by PostgreSQL if its worker has ever failed.
func (e *Engine) PresumeHalted(obs topology.Observation) {
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if !sub.Enabled && !e.wasEnabled(n.Name, sub.ID) {
				e.halted(n.Name, Subscription{ID: sub.ID, Enabled: true})
			}
		}
	}
}

// countedWithin is how long a worker may take to exit after it has disabled its subscription. The server
// counts the error only then.
const countedWithin = time.Second

// readHalted reads a subscription again, and whether PostgreSQL has disabled it.
func (e *Engine) readHalted(ctx context.Context, s *postgres.Server, id uint32) (sub Subscription, halted bool, err error) {
	for end := time.Now().Add(countedWithin); ; {
		sub, _, err = e.byID(ctx, s, id)
		if err != nil {
			return sub, false, err
		}
		halted = e.halted(s.Name(), sub)
		if sub.Enabled || halted || !sub.DisableOnError || !e.wasEnabled(s.Name(), id) || time.Now().After(end) {
			return sub, halted, nil
		}
		if err := postgres.Pause(ctx, pollEvery); err != nil {
			return sub, false, err
		}
	}
}

// wasEnabled reports whether a subscription was ever seen enabled.
func (e *Engine) wasEnabled(node string, id uint32) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, ok := e.failures[node][id]
	return ok
}

// Resume enables a subscription that PostgreSQL has disabled because of an error; false if somebody else disabled it, or Healer
// did because its provider was lost.
func (e *Engine) Resume(ctx context.Context, node, subscription string) (bool, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return false, err
	}
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return false, err
	}
	for _, sub := range subs {
		if sub.Name != subscription || !e.halted(node, sub) {
			continue
		}
		if err := e.passRepeated(ctx, s, t, sub); err != nil {
			e.log.Warn("cannot skip transactions that were applied before a crash",
				"node", node, "subscription", sub.Name, "error", err)
		}
		done, err := resume(ctx, s, t, sub.ID)
		if done {
			sub.Enabled = true
			e.halted(node, sub) // it may fail again before the next observation
		}
		return done, err
	}
	return false, nil
}

func resume(ctx context.Context, s *postgres.Server, t nodeDialect, id uint32) (done bool, err error) {
	err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		now, err := lockSubscription(ctx, tx, s, t, id)
		if err != nil || len(now.fences) > 0 || now.taken || !now.exists {
			return err
		}
		done = true
		if now.enabled {
			return nil
		}
		if r, ok := t.Dialect.(Repeating); ok {
			if _, err := tx.Exec(ctx, r.SkipRepeated(now.name)); err != nil {
				return err
			}
		}
		_, err = tx.Exec(ctx, t.Enable(now.name))
		return err
	})
	return done && err == nil, err
}

// Missed returns the missing rows that made an extension disable a subscription. It returns none if the subscription was
// disabled for another reason.
func (e *Engine) Missed(ctx context.Context, node, subscription string) (rows []MissedRow, err error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	if d, ok := t.Dialect.(Missing); ok {
		err = s.JSON(ctx, &rows, d.Missed(subscription))
	}
	return rows, err
}

// concurrentlyUpdated reports whether altering a subscription failed because its worker disabled it at the same time. No
// lock prevents that race.
func concurrentlyUpdated(err error) bool {
	return postgres.Is(err, "XX000") && strings.Contains(err.Error(), "tuple concurrently updated")
}
