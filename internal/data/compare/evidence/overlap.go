package evidence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Overlap reads the node's WAL from the LSN from, and returns the rows whose changes another node may have applied in a
// different order, each once. These are the rows that two nodes have changed, that got a new key, or that the node named late
// has changed. Tables without a key are left out. It fails if the node no longer has the WAL at from.
func (h *History) Overlap(ctx context.Context, node string, authors map[string]string, from topology.LSN, late string) (map[topology.TableName]*TailTable, error) {
	if h == nil || from == 0 {
		return nil, notRetained(node)
	}
	// Use a temporary History: h serves as evidence, and must cover all of the retained WAL.
	part := NewHistory(func(ctx context.Context, _ topology.LSN) (Log, error) {
		log, err := h.open(ctx, from)
		if err == nil && log.From != from {
			err = errors.Join(fmt.Errorf("cannot decode the WAL of %s from LSN %s: Healer's replication slot there retains it only from LSN %s", node, from, log.From), log.Stream.Close(ctx))
		}
		return log, err
	}, h.connect)
	part.limit = fewRows
	o := overlap{late: late, first: map[tableRow]int16{}}
	c := &collector{
		Tail:   Tail{Tables: map[topology.TableName]*TailTable{}},
		wanted: func(string, time.Time) bool { return true }, sift: o.sift,
	}
	return c.Tables, part.readOn(ctx, Node{Name: node, Authors: authors}, c)
}

// fewRows is the row limit for a temporary History that is never consulted.
const fewRows = 1 << 16

// overlap remembers which origin changed each row first.
type overlap struct {
	late  string
	first map[tableRow]int16
}

type tableRow struct {
	table *tableHistory
	row   uint64
}

// taken replaces the origin in overlap.first once the row has been collected.
const taken = -1

// sift implements collector.sift. It skips changes that are not replicated, because they cannot be part of a backlog.
func (o overlap) sift(r *reader, t *tableHistory, key keyset.Key, m *wal.Change) (keyset.Key, bool) {
	if r.unsent || t.binding == nil {
		return nil, false
	}
	if key == nil {
		return nil, true
	}
	id := tableRow{t, t.binding.hash.of(key)}
	first, known := o.first[id]
	old, _ := t.binding.KeyOf(m.Old)
	switch moved := old != nil && t.binding.hash.of(old) != id.row; {
	case first == taken:
		return nil, false
	case !known && len(o.first) == mostRows:
		return nil, true
	case moved, known && first != r.tx.author, r.authors[r.tx.author] == o.late:
		o.first[id] = taken
		return key, true
	}
	o.first[id] = r.tx.author
	return nil, false
}
