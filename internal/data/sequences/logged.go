package sequences

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"healer/internal/data/server/history"
	"healer/internal/data/server/wal"
	"healer/topology"
)

const (
	// recentReading is the age up to which a reading of the primary, with the rates, shows how far its sequences can have got.
	recentReading = fullEvery + 15*time.Second
	// historyWithin is how long a failover waits for the node's history to be read.
	historyWithin = 10 * time.Second
	// latestBytes is the end of a long history that is read first, because it has the highest values and time may run out.
	latestBytes = 16 << 20
)

// WithHistory lets TakeOver read the node's own recent WAL if it has no recent reading of a lost primary, as after a restart of
// the agent. The WAL has every row that has reached the node, also those that were deleted since. Call it before any other method.
func (f *Follower) WithHistory(e history.Engine) *Follower {
	f.history = history.Open(e, f.own.server, f.node)
	return f
}

// recall adds the values that the node's history has for the sequences' columns to those that probe has found. If the history
// cannot be read, each sequence that is in use gets the full margin instead.
func (h *handover) recall(ctx context.Context, all []*guess) {
	if h.lost == 0 || h.primary != nil && time.Since(h.primary.at) < recentReading {
		return
	}
	fills := filledBy(all)
	if len(fills) == 0 {
		return
	}
	err := h.readHistory(ctx, fills)
	if err != nil {
		h.out.Notes = append(h.out.Notes, fmt.Sprintf("sequences were advanced by an extra margin, because the values that deleted rows used cannot be read from the WAL: %v", err))
	}
	for _, g := range all {
		for _, v := range g.logged {
			if !slices.Contains(g.used, g.of.turn(v)) {
				g.used = append(g.used, g.of.turn(v))
			}
		}
		if err != nil && len(g.keys.holders) > 0 && (g.of.Called || !h.sole) {
			g.steps += margin
		}
	}
}

// tableColumn names a column of a table or partition.
type tableColumn struct {
	table topology.TableName
	name  string
}

// filledBy returns the columns that store the values of the sequences unchanged. As in probe, sequences that cycle are left out.
func filledBy(all []*guess) map[tableColumn]*guess {
	fills := map[tableColumn]*guess{}
	for _, g := range all {
		for _, c := range g.of.Columns {
			for _, table := range c.Family {
				if c.Plain && !g.of.Cycle {
					fills[tableColumn{table, c.Name}] = g
				}
			}
		}
	}
	return fills
}

func (h *handover) readHistory(ctx context.Context, fills map[tableColumn]*guess) error {
	if h.history == nil {
		return errors.New("this node has no history slot that retains its recent WAL; no action is needed")
	}
	ctx, cancel := context.WithTimeout(ctx, historyWithin)
	defer cancel()
	var end topology.LSN
	if err := h.own.server.JSON(ctx, &end, "SELECT to_jsonb(pg_current_wal_lsn())"); err != nil {
		return err
	}
	latest := end - min(end, latestBytes)
	began, err := h.readInserts(ctx, latest, fills)
	if err == nil && began <= latest {
		_, err = h.readInserts(ctx, 0, fills)
	}
	return err
}

// readInserts notes the values that were inserted from the LSN on, and returns the LSN at which the history really began.
func (h *handover) readInserts(ctx context.Context, from topology.LSN, fills map[tableColumn]*guess) (topology.LSN, error) {
	log, err := h.history(ctx, from)
	if err != nil {
		return 0, err
	}
	defer func() { _ = log.Stream.Close(ctx) }() // its slot is temporary
	var tables wal.PerRelation[[]*guess]
	for c, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err != nil {
			return 0, err
		}
		if c.Kind != wal.MsgInsert {
			continue
		}
		columns, known := tables.Of(c.Rel)
		for i := 0; !known && i < len(c.Rel.Columns); i++ {
			*columns = append(*columns, fills[tableColumn{c.Rel.Table, c.Rel.Columns[i].Name}])
		}
		for i, g := range *columns {
			if g != nil {
				g.noteLogged(c.New[i].Text)
			}
		}
	}
	return log.From, nil
}

// noteLogged keeps a value if it is among the highest that the sequence can have issued.
func (g *guess) noteLogged(text []byte) {
	whole, _, _ := bytes.Cut(text, []byte(".")) // a numeric may have a scale
	v, err := strconv.ParseInt(string(whole), 10, 64)
	v = g.of.turn(v)
	if err != nil || v < g.from || v > g.reach() {
		return
	}
	if highest, found := g.stretches[g.stretch(v)]; !found || v > highest {
		g.stretches[g.stretch(v)] = v
	}
	if i, found := slices.BinarySearch(g.logged, v); !found {
		g.logged = slices.Insert(g.logged, i, v)
		g.logged = g.logged[max(len(g.logged)-topKeys, 0):]
	}
}

func (g *guess) stretch(v int64) uint64 { return distance(g.from, v) / g.of.series().step / margin }

// loggedAfter follows the values in the history from end to their first wide gap, and returns the last one.
func (g *guess) loggedAfter(end int64) int64 {
	for i := g.stretch(end); i <= g.stretch(end)+2; i++ {
		if highest, found := g.stretches[i]; found {
			end = max(end, highest)
		}
	}
	return end
}
