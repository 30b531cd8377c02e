package merge

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/postgres"
	"healer/topology"
)

// If the node's slots survive its promotion or restore, the survivors keep replicating from it until Healer disables their
// subscriptions. When the node reuses a key, they may skip its INSERT, and then apply its UPDATE or DELETE to their own,
// different row with that key. Such a change is called misdirected.

// reusedKey is the reason recorded for a saved row that a misdirected change has replaced.
const reusedKey = "reused_key"

// misdirectedRow tracks a row that was inserted without the returned node's knowledge.
type misdirectedRow struct {
	// right is the row's last version before a misdirected change hit it, and wrong is the result of those changes.
	right, wrong evidence.TailChange
	hit          bool
	// revertible is set if the row was inserted by one of the node's lost transactions, and no other node has changed it since
	// it was hit.
	revertible bool
}

// misdirected returns, by key, the rows in a survivor's WAL since the two histories diverged that misdirected changes have hit.
func (l *ledger) misdirected(t *evidence.TailTable) map[string]misdirectedRow {
	out, changed := map[string]misdirectedRow{}, map[string]bool{}
	for _, c := range t.Changes {
		id := c.Key.ID()
		row, tracked := out[id]
		had, known := l.Had(conflict.Returned, c.Author, c.At)
		switch {
		case c.Unsent: // an earlier attempt has dealt with it
			tracked = false
		case c.Inserted && !row.hit:
			row, tracked = misdirectedRow{right: c, wrong: c, revertible: c.Author == l.node && !changed[id]}, known && !had
		case had && c.Author == l.node:
			row.wrong, row.hit = applied(row.wrong, c), true
		case row.hit:
			row.revertible = false
		default:
			row.right = applied(row.right, c)
			row.wrong = row.right
		}
		changed[id], out[id] = true, row
		if !tracked {
			delete(out, id)
		}
	}
	maps.DeleteFunc(out, func(_ string, row misdirectedRow) bool { return !row.hit })
	return out
}

// doubt adds to keys the rows that must not be restored, because a survivor's WAL shows another node's change to them, or a
// deletion by one of the lost transactions.
func (l *ledger) doubt(t *evidence.TailTable, found map[string]misdirectedRow, keys map[string]bool) {
	for _, c := range t.Changes {
		had, _ := l.Had(conflict.Returned, c.Author, c.At)
		if row := found[c.Key.ID()]; !row.revertible && (row.hit || c.Author != l.node || !had && c.Columns == nil) {
			keys[c.Key.ID()] = true
		}
	}
}

// applied completes a change with the TOAST values that it left unchanged.
func applied(before, c evidence.TailChange) evidence.TailChange {
	for i, column := range before.Columns {
		if c.Columns != nil && !slices.Contains(c.Columns, column) {
			c.Columns, c.Values = append(slices.Clip(c.Columns), column), append(slices.Clip(c.Values), before.Values[i])
		}
	}
	return c
}

// revertMisdirected restores these rows on the survivors from their WAL, so that they are reconciled as if the subscriptions had
// been disabled in time. Rows that cannot be restored are saved.
func (m *Reconciliation) revertMisdirected(ctx context.Context) error {
	if len(m.misled) == 0 {
		return nil
	}
	survivors := slices.DeleteFunc(m.nodes(), func(n rowsync.Node) bool { return n.Name == m.Node })
	tails := map[string]evidence.Tail{}
	for _, n := range survivors {
		tail, err := n.History.Tail(ctx, n.Name, n.Authors, true, func(_ string, at time.Time) bool { return at.UnixMicro() >= m.ledger.lacks })
		if err == nil {
			tails[n.Name] = tail
		} else if m.misled[n.Name] {
			return err
		}
	}
	for _, s := range m.Tables {
		nodes := slices.DeleteFunc(slices.Clone(survivors), func(n rowsync.Node) bool { return !slices.Contains(s.Nodes, n.Name) })
		lost, versions := m.misdirectedRows(s.Name, nodes, tails)
		reverted, err := m.revert(ctx, nodes, versions)
		if err != nil {
			return err
		}
		for _, r := range reverted {
			if r.State == bykey.UndoRestored || r.State == bykey.UndoAlready {
				delete(lost, r.Saved.Key.ID())
			}
		}
		if m.catalog.parents[s.Name] {
			for id := range lost {
				m.insertsSinceFork.overwritten[rowID{s.Name, id}] = true
			}
		}
		if err := m.saveLost(ctx, s.Name, slices.Collect(maps.Values(lost))); err != nil {
			return err
		}
	}
	return nil
}

// misdirectedRows returns the rows of a table that some survivor has lost to a misdirected change. It also returns the input
// for bykey.Revert, for those rows that are safe to restore according to every survivor's WAL: a client on another node may
// have deleted a row at the same time.
func (m *Reconciliation) misdirectedRows(table topology.TableName, nodes []rowsync.Node, tails map[string]evidence.Tail) (lost map[string]gate.Saved, versions []gate.Saved) {
	lost = map[string]gate.Saved{}
	wrong, doubted, complete := map[string]gate.Saved{}, map[string]bool{}, true
	for _, n := range nodes {
		t := cmp.Or(tails[n.Name].Tables[table], &evidence.TailTable{})
		complete = complete && m.reaches(n.Name, tails[n.Name], table) && !t.Unnamed
		found := m.ledger.misdirected(t)
		m.ledger.doubt(t, found, doubted)
		for id, row := range found {
			version := func(c evidence.TailChange, fate gate.Fate) gate.Saved {
				return gate.Saved{
					Table: table, KeyColumns: t.KeyColumns, Key: c.Key, Node: n.Name, Fate: fate, Reason: reusedKey, Author: c.Author, At: c.At,
					Columns: c.Columns, Values: c.Values, Compared: slices.Sorted(slices.Values(row.right.Columns)), SavedAt: row.wrong.At,
				}
			}
			if row.right.Columns != nil && !row.right.At.Before(lost[id].At) {
				lost[id], wrong[id] = version(row.right, gate.Deleted), version(row.wrong, gate.Discarded)
			}
		}
	}
	for id, right := range lost {
		if complete && !doubted[id] {
			versions = append(versions, wrong[id], right)
		}
	}
	return lost, versions
}

func (m *Reconciliation) revert(ctx context.Context, nodes []rowsync.Node, versions []gate.Saved) ([]bykey.Undone, error) {
	if len(versions) == 0 {
		return nil, nil
	}
	var peers []bykey.Peer
	defer func() {
		for _, p := range peers {
			postgres.Hangup(p.Conn)
		}
	}()
	for _, n := range nodes {
		conn, err := m.Servers[n.Name].Session(ctx)
		if err != nil {
			return nil, err
		}
		state, _ := m.seen.Node(n.Name)
		peers = append(peers, m.Repair.Peer(state, conn))
	}
	return bykey.Revert(ctx, peers, versions)
}

func (m *Reconciliation) saveLost(ctx context.Context, table topology.TableName, rows []gate.Saved) error {
	if len(rows) == 0 {
		return nil
	}
	if err := m.Repair.Save(ctx, rows); err != nil {
		return err
	}
	m.report.Contested += len(rows)
	m.note("%d rows of %s were deleted or overwritten by replication, because %s had reused their keys for different rows; "+
		"they were saved from the WAL; to restore them: healer repairs undo %s --dry-run --reason %s", len(rows), table, m.Node, m.Repair.Saved().ID, reusedKey)
	return nil
}
