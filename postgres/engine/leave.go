package engine

import (
	"cmp"
	"context"
	"strings"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/mark"
)

// DropSubscription drops a subscription with its fence marks (the server's records that Healer has disabled it) in one
// transaction, but not the slot at its provider, which may be gone. A missing subscription is not an error.
func (e *Engine) DropSubscription(ctx context.Context, node string, id uint32) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return dropSubscription(ctx, tx, s, t, id) })
}

func dropSubscription(ctx context.Context, tx postgres.Tx, s *postgres.Server, t nodeDialect, id uint32) error {
	marks, err := postgres.LockMarks(ctx, tx, mark.FencesOf(s.Database(), id))
	if err != nil {
		return err
	}
	now, err := lookup(ctx, tx, t, id)
	if err != nil {
		return err
	}
	if now.exists {
		if err := t.replace(ctx, tx, now.name, t.Drop(now.name)); err != nil {
			return err
		}
	}
	return dropMarksOf(ctx, tx, s, id, marks)
}

// Forgetting is a Dialect that keeps a subscription's progress even after the subscription is dropped.
type Forgetting interface {
	// Forget returns a statement that removes the stored progress permanently.
	Forget(name string) string
}

// replace runs a statement that drops or recreates a subscription. It first removes the stored progress, because the provider's
// WAL may restart at a lower LSN.
func (t nodeDialect) replace(ctx context.Context, tx postgres.Tx, name, statement string) error {
	if d, must := t.Dialect.(Forgetting); must {
		if err := postgres.DDL(ctx, tx, d.Forget(name)); err != nil {
			return err
		}
	}
	return postgres.DDL(ctx, tx, statement)
}

// dropMarksOf drops the subscription's fence marks among marks, and the record that it has skipped a transaction.
func dropMarksOf(ctx context.Context, tx postgres.Tx, s *postgres.Server, id uint32, marks []string) error {
	skipped, err := postgres.LockMarks(ctx, tx, mark.SkippedOf(s.Database(), id))
	if err != nil {
		return err
	}
	for _, name := range append(marks, skipped...) {
		fence, ok := mark.ParseFence(s.Database(), name)
		of, _, skips := mark.ParseSkipped(s.Database(), name)
		if ok && fence.Subscription == id || skips && of == id {
			if err := postgres.DropMark(ctx, tx, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// MarksOf returns Healer's marks and replication origins on node that concern other, such as fences, gaps, bars, pending
// comparisons, and the replication origin for repairs with its rows.
func (e *Engine) MarksOf(ctx context.Context, node, other string) ([]string, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	var all, out []string
	if err := s.JSON(ctx, &all, "SELECT "+postgres.MarksJSON); err != nil {
		return nil, err
	}
	for _, name := range all {
		if markSubject(s.Database(), name) == other {
			out = append(out, name)
		}
	}
	return out, nil
}

// markSubject returns the node that a mark concerns, the mark's own name if it concerns none, and nothing for a mark of
// another database.
func markSubject(database, name string) string {
	if author, ok := mark.ParseRepair(name); ok {
		return author
	}
	if !isMarkOf(database, name) && !strings.HasPrefix(name, unindexedMarks) {
		return ""
	}
	return cmp.Or(parsedSubject(database, name), name)
}

// unindexedMarks begins the only marks that name their database by its OID.
const unindexedMarks = mark.Prefix + "unindexed:"

// isMarkOf reports whether a mark of any kind names the database.
func isMarkOf(database, name string) bool {
	_, rest, _ := strings.Cut(strings.TrimPrefix(name, mark.Prefix), ":")
	return strings.HasPrefix(rest, database+":")
}

func parsedSubject(database, name string) string {
	if f, ok := mark.ParseFence(database, name); ok {
		return f.Fence.Origin
	}
	if t, ok := mark.ParseTakeover(database, name); ok {
		return t.Provider
	}
	if g, ok := mark.ParseGap(database, name); ok {
		return g.Origin
	}
	if b, ok := mark.ParseBar(database, name); ok {
		return b.Node
	}
	if o, ok := mark.ParseOwed(database, name); ok {
		return o.Node
	}
	if node, _, ok := mark.ParseEqual(database, name); ok {
		return node
	}
	if node, _, ok := mark.ParseProven(database, name); ok {
		return node
	}
	if node, _, ok := mark.ParseHistory(database, name); ok {
		return node
	}
	if r, ok := term.ParseRecord(database, name); ok {
		return r.Node
	}
	if s, ok := term.ParseStore(database, name); ok {
		return s.Provider
	}
	if node, ok := term.ParseOvertaken(database, name); ok {
		return node
	}
	if node, ok := term.ParseTail(database, name); ok {
		return node
	}
	if _, provider, ok := mark.ParseSkipped(database, name); ok {
		return provider
	}
	if s, ok := mark.ParseSchema(database, name); ok {
		return s.Peer
	}
	if provider, ok := mark.ParseRefresh(database, name); ok {
		return provider
	}
	if a, ok := mark.ParseAsked(database, name); ok {
		return a.Provider
	}
	if _, ok := mark.ParseDuplicate(database, name); ok {
		return aboutRows
	}
	return ""
}

// ForgetMark drops one of the marks that MarksOf returns. A missing mark is not an error.
func (e *Engine) ForgetMark(ctx context.Context, node, other, name string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	if other == "" || markSubject(s.Database(), name) != other {
		return codes.New("not_ours").Errorf("%s: internal error (please report it as a bug): replication origin %q "+
			"was not dropped, because it is not one that Healer created to track node %s", node, name, other)
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, name)
		if err != nil || len(have) == 0 || have[0] != name {
			return err
		}
		return postgres.DropMark(ctx, tx, name)
	})
}

// DropMeshSlot drops the slot of another node's subscription. It does not check the name; that is the caller's responsibility.
// A missing slot is not an error. A slot that is still in use when ctx ends causes a transient Fault.
func (e *Engine) DropMeshSlot(ctx context.Context, node, name string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return s.DropSlot(ctx, name, false)
}
