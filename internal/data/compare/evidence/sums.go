package evidence

import (
	"context"
	"math/big"
	"slices"
	"strings"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// These limit the changes of delta-apply columns that are kept of a whole history, and of its end. Each takes about
// 200 bytes.
const mostEntries, mostRecentEntries = 1 << 20, 1 << 15

// sumHistory holds the changes to the delta-apply columns of one table. They are complete after since.
type sumHistory struct {
	logs  map[sumID]*sumLog
	since int64
}

// sumID is a column of the row whose key has that hash.
type sumID struct {
	row    uint64
	column string
}

type sumLog struct {
	key     keyset.Key
	entries []conflict.Entry
}

// Amount parses a number or a money value in a session with db.TextSettings. It is nil for NULL and NaN.
func Amount(text []byte) *big.Rat {
	digits := strings.ReplaceAll(strings.Replace(string(text), "$", "", 1), ",", "")
	amount, _ := new(big.Rat).SetString(digits)
	return amount
}

// Sums is what a node's WAL shows about the delta-apply columns of some rows.
type Sums struct {
	// Entries is by column and row, and complete after Since. It is nil if the WAL cannot be read.
	Entries map[string][][]conflict.Entry
	Since   int64
}

// Sums reads the node's WAL up to the present. With recent it reads only the end, and Since is unknown: that can show
// that sums are equal, but not how to correct them.
func (n Node) Sums(
	ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, recent bool,
) (Sums, error) {
	h := n.History
	if h != nil && recent {
		h = h.recent
	}
	if h == nil {
		return Sums{}, nil
	}
	relation, err := n.oidOf(ctx, tab)
	if err != nil {
		return Sums{}, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.readAfter(ctx, n) {
		return Sums{}, ctx.Err()
	}
	t, hash := h.table(relation), newKeyHash(h.seed, columns)
	legible := t.key == nil || slices.Equal(t.key, hash.names)
	if !legible || h.begins.IsZero() {
		return Sums{}, nil
	}
	out := Sums{Entries: map[string][][]conflict.Entry{}, Since: t.sums.since}
	if !recent {
		out.Since = max(out.Since, keyset.Micros(h.begins))
	}
	for _, column := range tab.Deltas() {
		out.Entries[column] = make([][]conflict.Entry, len(keys))
		for i, key := range keys {
			if log := t.sums.logs[sumID{hash.of(key), column}]; log != nil {
				out.Entries[column][i] = slices.Clone(log.entries)
			}
		}
	}
	return out, nil
}

// OwnSums calls found for each row to whose delta-apply columns the node's clients have added since some time. A WAL
// that cannot be read has no such rows.
func (n Node) OwnSums(ctx context.Context, since time.Time, found func(topology.TableName, []string, []keyset.Key)) error {
	h := n.History
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.readAfter(ctx, n) {
		return ctx.Err()
	}
	own := func(e conflict.Entry) bool { return e.By.Author == n.Name && e.By.At >= keyset.MicrosOrUnknown(since) }
	for _, t := range h.tables {
		for _, log := range t.sums.logs {
			if t.binding != nil && slices.ContainsFunc(log.entries, own) {
				found(t.name, t.binding.KeyColumns(), []keyset.Key{log.key})
			}
		}
	}
	return nil
}

// deltasOf returns the positions of the delta-apply columns in the logged rows.
func deltasOf(b *wal.Binding) (at []int) {
	deltas := b.Tab.Deltas()
	for i, c := range b.Rel.Columns {
		if !c.Dropped && slices.Contains(deltas, c.Name) {
			at = append(at, i)
		}
	}
	return at
}

// recordSums records what a change has done to delta-apply columns. old and key are the row's keys before and after.
func (r *reader) recordSums(t *tableHistory, m *wal.Change, old, key keyset.Key) {
	b := t.binding
	for _, i := range b.deltas {
		column := b.Rel.Columns[i].Name
		e, counts := r.entry(m, i)
		if !counts {
			continue
		}
		if old != nil && (key == nil || b.hash.of(old) != b.hash.of(key)) {
			e.Kind = conflict.Closed
			r.enter(t, old, column, e)
		}
		if key != nil {
			r.enter(t, key, column, e)
		}
	}
	if r.entries > r.mostEntries {
		r.shedSums()
	}
}

// entry describes the change of column i. It does not count if it is an operator's choice or comes from outside the
// mesh: such a value is not corrected, but has to be the same on all nodes.
func (r *reader) entry(m *wal.Change, i int) (e conflict.Entry, counts bool) {
	e = conflict.Entry{XID: m.Tx.XID, Amount: difference(m, i)}
	switch span, corrects := db.Corrected(m.Tx.OriginLSN); {
	case r.repair && corrects:
		e.Kind, e.Span = conflict.Corrected, span
		return e, e.Amount != nil
	case r.repair && m.Kind == wal.MsgInsert:
		return conflict.Entry{Kind: conflict.Copied, XID: e.XID}, true
	case r.unsent:
		return e, false
	case e.Amount == nil:
		e.Kind = conflict.Closed
	case m.Kind == wal.MsgInsert:
		e.Kind = conflict.Opened
	}
	e.By = keyset.Stamp{At: r.tx.at, Author: r.authors[r.tx.author]}
	e.LSN = uint64(m.Tx.OriginLSN)
	if m.Tx.Origin == "" {
		e.LSN = uint64(m.Tx.CommitLSN) + 1
	}
	return e, true
}

// difference returns what a change has added to column i; nil if the WAL does not have both values.
func difference(m *wal.Change, i int) *big.Rat {
	amount := func(row wal.Tuple) *big.Rat {
		if row == nil || row[i].Kind != wal.DatumText {
			return nil
		}
		return Amount(row[i].Text)
	}
	old, now := amount(m.Old), amount(m.New)
	if m.Kind == wal.MsgInsert {
		return now
	}
	if old == nil || now == nil {
		return nil
	}
	return now.Sub(now, old)
}

// enter adds an entry to the log of a sum. All changes by one transaction make one entry.
func (r *reader) enter(t *tableHistory, key keyset.Key, column string, e conflict.Entry) {
	adds := e.Kind == conflict.Added || e.Kind == conflict.Corrected
	if adds && e.Amount.Sign() == 0 {
		return
	}
	if t.sums.logs == nil {
		t.sums.logs = map[sumID]*sumLog{}
	}
	id := sumID{t.binding.hash.of(key), column}
	if t.sums.logs[id] == nil {
		t.sums.logs[id] = &sumLog{key: key}
	}
	log := t.sums.logs[id]
	if e.Kind == conflict.Closed {
		for _, earlier := range log.entries {
			e.By.At = max(e.By.At, earlier.By.At)
		}
		e.Amount = nil
		r.entries -= len(log.entries)
		log.entries = nil
	}
	if n := len(log.entries); adds && n > 0 {
		if last := &log.entries[n-1]; last.XID == e.XID && last.Amount != nil {
			last.Amount.Add(last.Amount, e.Amount)
			return
		}
	}
	log.entries = append(log.entries, e)
	r.entries++
}

// shedSums frees memory by forgetting the older half of the entries.
func (h *History) shedSums() {
	var times []int64
	for _, t := range h.tables {
		for _, log := range t.sums.logs {
			for _, e := range log.entries {
				times = append(times, entryTime(e))
			}
		}
	}
	slices.Sort(times)
	for _, t := range h.tables {
		h.forgetSums(t, times[len(times)/2])
	}
}

func entryTime(e conflict.Entry) int64 { return max(e.By.At, e.Span.Last) }

func (h *History) forgetSums(t *tableHistory, until int64) {
	t.sums.since = max(t.sums.since, until)
	for id, log := range t.sums.logs {
		before := len(log.entries)
		log.entries = slices.DeleteFunc(log.entries, func(e conflict.Entry) bool { return entryTime(e) <= until })
		h.entries -= before - len(log.entries)
		if len(log.entries) == 0 {
			delete(t.sums.logs, id)
		}
	}
}
