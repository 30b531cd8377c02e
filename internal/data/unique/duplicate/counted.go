package duplicate

import (
	"cmp"
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// naming says whether a key identifies the same thing on both nodes, so that the row which is kept can be the parent of both
// rows' children.
type naming struct {
	oneThing bool
	// doubt is why the two rows look like different things, although their key does not come from a sequence.
	doubt string
}

// namings returns the naming of each key. found holds the rows on each node.
func (l *Backlog) namings(ctx context.Context, on sides, keys []keyset.Key, found map[string][]conflict.Rival) ([]naming, error) {
	out, t := make([]naming, len(keys)), on[l.node]
	if !l.combines() {
		return out, nil
	}
	if numbered, err := t.guard.Numbered(ctx, t.on.Conn); numbered || err != nil {
		return out, t.on.wrap(err)
	}
	var asked []int
	var doubted []keyset.Key
	for i, key := range keys {
		in, here := found[l.provider][i], found[l.node][i]
		out[i].oneThing = in.Sequence+here.Sequence == ""
		if out[i].oneThing && in.Digest != here.Digest && len(t.guard.Incoming) > 0 && !slices.Contains(l.lists.combined, t.tab.Name) {
			asked, doubted = append(asked, i), append(doubted, key)
		}
	}
	doubts, err := countedTwice(ctx, on[l.provider], t, doubted)
	for i, doubt := range doubts {
		out[asked[i]] = naming{oneThing: doubt == "", doubt: doubt}
	}
	return out, err
}

// countedTwice runs integrity.Guard.CountedTwice for the rows of two nodes. It asks both nodes, so that the link in the
// opposite direction reaches the same decision.
func countedTwice(ctx context.Context, a, b *partyTable, keys []keyset.Key) ([]string, error) {
	ofA, errA := a.contents(ctx, keys)
	ofB, errB := b.contents(ctx, keys)
	if err := cmp.Or(errA, errB); err != nil {
		return nil, err
	}
	pairs, doubts := make([]integrity.Namesakes, len(keys)), make([]string, len(keys))
	for i, key := range keys {
		pairs[i] = integrity.Namesakes{Key: key, A: ofA[i], B: ofB[i]}
	}
	for _, t := range []*partyTable{a, b} {
		found, err := t.guard.CountedTwice(ctx, t.on.Conn, pairs)
		if err != nil {
			return nil, t.on.wrap(err)
		}
		for i, why := range found {
			doubts[i] = cmp.Or(doubts[i], why)
		}
	}
	return doubts, nil
}

// contents reads the rows with these keys; nil for one that the node lacks.
func (t *partyTable) contents(ctx context.Context, keys []keyset.Key) ([]integrity.Row, error) {
	rows, columns := make([]integrity.Row, len(keys)), t.tab.Stored()
	err := schema.ReadRows(ctx, t.on.Conn, t.tab, t.key, keys, columns, func(i int, _ string, values [][]byte) error {
		rows[i] = integrity.RowOf(columns, values)
		return nil
	})
	return rows, t.on.wrap(err)
}
