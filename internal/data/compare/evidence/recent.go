package evidence

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// WithRecent lets h answer Unfollowed from the end of the node's WAL, which open reads. It returns h.
func WithRecent(h *History, open OpenLog) *History {
	h.recent = NewHistory(open, h.connect)
	h.recent.mostEntries = mostRecentEntries
	return h
}

// Unfollowed reports for each row whether the end of the node's WAL has the given write, and after it no write by a
// client of this node. versions are those that the node has now. False proves nothing: only Consult can tell more.
func (n Node) Unfollowed(
	ctx context.Context, tab *schema.Table, columns []schema.KeyColumn,
	keys []keyset.Key, versions []*conflict.Version, writes []keyset.Stamp,
) ([]bool, error) {
	out := make([]bool, len(keys))
	if n.History == nil || n.History.recent == nil {
		return out, nil
	}
	h := n.History.recent
	relation, err := n.oidOf(ctx, tab)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	hash := newKeyHash(h.seed, columns)
	if h.problem != nil || !h.endsWith(relation, hash, keys, versions) {
		h.problem = h.readOn(ctx, n, nil)
	}
	t := h.tables[relation]
	if h.problem != nil || t == nil || !slices.Equal(t.key, hash.names) {
		return out, ctx.Err()
	}
	for i, w := range writes {
		author := int16(slices.Index(h.authors, w.Author)) //nolint:gosec // the nodes of a mesh
		out[i] = t.unfollowed(hash.of(keys[i]), write{at: w.At, author: author})
	}
	return out, nil
}

// unfollowed reports whether w is the latest write of the row by its origin, and no change is proved to follow it.
func (t *tableHistory) unfollowed(row uint64, w write) bool {
	o := t.orders[row]
	if o == nil {
		return t.last[row].write() == w
	}
	return slices.Contains(o.seen, w) && !slices.ContainsFunc(o.proofs, func(p proof) bool { return p.earlier == w })
}
