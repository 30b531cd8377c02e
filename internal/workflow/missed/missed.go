// Package missed gives an apply worker of Spock the rows at whose absence it has disabled its subscription.
package missed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/unique/unblock"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// stageLimit is the timeout for each stage of Resume. It is short, because an agent's plans wait meanwhile.
const stageLimit = 10 * time.Second

// appliedPoll is the polling interval while waiting for a subscription to apply a transaction.
const appliedPoll = 10 * time.Millisecond

// Supplier resumes the subscriptions of a mesh.
type Supplier struct {
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Seen    topology.Observation
	Repair  *repairs.Repair
	Log     *slog.Logger
}

// Result says whether the subscription has missed rows, and whether it was enabled.
type Result struct{ Missed, Enabled bool }

// missed holds the rows that an apply worker on node has to update but cannot find. provider is the provider of its
// subscription.
type missed struct {
	Supplier
	node, provider string
	rows           []engine.MissedRow
	// group consists of the node and the provider. Its sessions stay open until release is called.
	group   *mesh.Group
	release func()
	// tables are the tables that the two nodes replicate; nil until they are needed.
	tables []mesh.Table
	// placeholders are the rows that are inserted only temporarily. lacked is a time at which the provider did not have them,
	// although it had applied every change committed before that time.
	lacked       time.Time
	placeholders []engine.MissedRow
}

// Resume enables a subscription whose apply worker has stopped at a missing row. It supplies the row unless that is
// only late.
func (s Supplier) Resume(ctx context.Context, node string, sub topology.Subscription) (Result, error) {
	rows, err := s.Engine.Missed(ctx, node, sub.Name)
	if err != nil || len(rows) == 0 || !s.late(ctx, node, sub) {
		return s.resumeWithRows(ctx, node, sub)
	}
	_, err = s.Engine.Resume(ctx, node, sub.Name)
	return Result{Missed: true, Enabled: err == nil}, err
}

// resumeWithRows is Resume for rows that will not arrive by themselves. There are two cases:
//   - The provider has the row. After a crash, Spock may have applied an old DELETE a second time. The row is copied from the
//     provider.
//   - The provider lacks the row too, so it really was deleted. A placeholder is inserted, so that the rest of the transaction
//     can be applied, and is removed immediately afterwards.
//
// All rows are compared afterwards, because the procedure may be interrupted.
func (s Supplier) resumeWithRows(ctx context.Context, node string, sub topology.Subscription) (res Result, err error) {
	m := &missed{Supplier: s, node: node, provider: sub.Provider, release: func() {}}
	m.rows, err = s.Engine.Missed(ctx, node, sub.Name)
	if err != nil || len(m.rows) == 0 {
		res.Enabled, err = s.Engine.Resume(ctx, node, sub.Name)
		return res, err
	}
	defer func() { m.release() }()
	// Remove the placeholders even if ctx has ended, because nothing else knows that they are temporary.
	removing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*stageLimit)
	defer cancel()
	if failed := m.provide(ctx); failed != nil {
		failed = errors.Join(failed, m.removePlaceholders(removing)) // some may have been inserted
		res.Enabled, err = s.Engine.Resume(ctx, node, sub.Name)
		return res, errors.Join(failed, err)
	}
	s.Log.Warn("inserted rows that an apply worker could not find, so that replication can continue",
		"node", node, "subscription", sub.Name, "rows", len(m.rows), "deleted", len(m.placeholders))
	res.Missed = true
	res.Enabled, err = s.Engine.Resume(ctx, node, sub.Name)
	if res.Enabled && len(m.placeholders) > 0 {
		m.awaitPassed(ctx, sub)
	}
	return res, errors.Join(err, m.removePlaceholders(removing))
}

// awaitPassed waits, for at most stageLimit, until the subscription has applied the transaction at which it had stopped.
func (m *missed) awaitPassed(ctx context.Context, sub topology.Subscription) {
	ctx, cancel := context.WithTimeout(ctx, stageLimit)
	defer cancel()
	for {
		at, err := m.Engine.Progress(ctx, m.node, sub.Origin, false)
		if err == nil && at > sub.Progress || postgres.Pause(ctx, appliedPoll) != nil {
			return
		}
	}
}

// provide copies the missing rows from the provider, and inserts placeholders for those that the provider lacks too.
func (m *missed) provide(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stageLimit)
	defer cancel()
	group, release, err := mesh.New(m.Engine, m.Servers).Group(m.Seen, m.node, m.provider).Hold(ctx)
	if err != nil {
		return err
	}
	m.group, m.release = group, release
	m.lacked, err = m.awaitProvider(ctx)
	if err != nil {
		return err
	}
	if err := m.Engine.Owe(ctx, m.provider, m.node, m.node); err != nil {
		return err
	}
	if err := m.copy(ctx); err != nil {
		return err
	}
	placeholders := make([]unblock.LentRow, len(m.placeholders))
	for i, row := range m.placeholders {
		placeholders[i] = unblock.LentRow{Table: row.TableName, Values: row.Values, At: time.UnixMicro(row.At)}
	}
	conns, _, err := group.Sessions(ctx) // they are held
	if err != nil {
		return err
	}
	return unblock.Lend(ctx, m.Repair.Peer(group.Nodes[0], conns[0]), m.provider, placeholders)
}

// awaitProvider waits until the provider has applied every change that the node may have applied, and returns a time
// up to which it has. Two nodes may each miss a row of the other. Then only the failing transaction's time is certain.
func (m *missed) awaitProvider(ctx context.Context) (time.Time, error) {
	now, err := m.Engine.Clock(ctx, m.provider)
	if err != nil {
		return now, err
	}
	var pairs []engine.Pair
	for _, n := range m.Seen.Names() {
		if n != m.provider {
			pairs = append(pairs, engine.Pair{From: n, To: m.provider})
		}
	}
	err = m.Engine.Barrier(ctx, pairs)
	if _, halted := errors.AsType[*engine.Halted](err); halted {
		return time.UnixMicro(m.rows[0].At + 1), nil
	}
	return now, err
}

// copy copies to the node the missing rows that the provider has, and collects in m.placeholders those that both lack. It never
// copies in the other direction: a row that has reached the node in the meantime may have been deleted on the provider.
func (m *missed) copy(ctx context.Context) error {
	for _, row := range m.rows {
		set := bykey.RowSet{Table: row.TableName, KeyColumns: row.Columns, Keys: []keyset.Key{row.Key}}
		differing, err := m.compare(ctx, false, set)
		if err != nil {
			return err
		}
		switch {
		case len(differing) == 0:
			if !slices.ContainsFunc(row.Columns, func(c string) bool {
				return row.Values[c] == nil || *row.Values[c] != row.Key[slices.Index(row.Columns, c)]
			}) {
				m.placeholders = append(m.placeholders, row)
			}
		case m.lacks(differing[0]):
			if err := m.supply(ctx, set); err != nil {
				return fmt.Errorf("cannot copy a missing row of table %s to %s: %w", row.TableName, m.node, err)
			}
		}
	}
	return nil
}

// lacks reports whether the differing row is missing on the node.
func (m *missed) lacks(row rowsync.Difference) bool {
	return slices.ContainsFunc(row.Versions, func(v rowsync.Version) bool { return v.Node == m.node && v.Copies == 0 })
}

// supply copies a row to the node, together with all rows that it references, directly or indirectly, and that the node lacks.
// A referenced row that the provider still has should exist, unless the node's WAL shows a later deletion.
func (m *missed) supply(ctx context.Context, row bykey.RowSet) error {
	conns, _, err := m.group.Sessions(ctx) // they are held
	if err != nil {
		return err
	}
	all := []bykey.RowSet{row}
	for next := all; len(next) > 0; {
		parents, err := unblock.Parents(ctx, conns[1], next[0])
		if err != nil {
			return err
		}
		next = slices.Clone(next[1:])
		for _, parent := range parents {
			at := slices.IndexFunc(all, func(s bykey.RowSet) bool { return s.Table == parent.Table })
			if at >= 0 && slices.ContainsFunc(all[at].Keys, func(k keyset.Key) bool { return slices.Equal(k, parent.Keys[0]) }) {
				continue
			}
			switch wanted, err := m.wants(ctx, &parent); {
			case err != nil:
				return err
			case !wanted:
			case at < 0:
				all, next = append(all, parent), append(next, parent)
			default:
				all[at].Keys, next = append(slices.Clip(all[at].Keys), parent.Keys[0]), append(next, parent)
			}
		}
	}
	return m.write(ctx, all...)
}

// wants reports whether the node lacks a referenced row that it should have received by replication. It also fills in
// parent.Columns.
func (m *missed) wants(ctx context.Context, parent *bykey.RowSet) (_ bool, err error) {
	if m.tables == nil {
		m.tables, err = m.group.Tables(ctx)
		if err != nil {
			return false, err
		}
	}
	at := slices.IndexFunc(m.tables, func(t mesh.Table) bool { return t.Name == parent.Table })
	if at < 0 || len(m.tables[at].Filters) > 0 {
		return false, nil
	}
	parent.Columns = m.tables[at].Columns
	differing, err := m.compare(ctx, false, *parent)
	return len(differing) > 0 && m.lacks(differing[0]) && differing[0].Winner == m.provider, err
}

// compare returns the rows that differ between the two nodes, and with repair also repairs them. It does not wait for
// replication to catch up, because the subscription is disabled.
func (m *missed) compare(ctx context.Context, repair bool, sets ...bykey.RowSet) ([]rowsync.Difference, error) {
	res, err := rowsync.Run(ctx, m.group, rowsync.Rows(nil, sets...), rowsync.Mode{
		Permit: m.Repair, Options: rowsync.Options{Repair: repair, Barrier: func(context.Context) error { return nil }},
	})
	return res.Report.Differences, err
}

// write repairs rows. It fails if one of them violates a constraint.
func (m *missed) write(ctx context.Context, sets ...bykey.RowSet) error {
	found, err := m.compare(ctx, true, sets...)
	if at := slices.IndexFunc(found, func(d rowsync.Difference) bool { return d.Problem != "" }); err == nil && at >= 0 {
		return errors.New(found[at].Problem)
	}
	return err
}

// removePlaceholders deletes the placeholder rows, except those that the provider has in the meantime. If other rows reference
// a placeholder, it is kept and an error is returned.
func (m *missed) removePlaceholders(ctx context.Context) (failed error) {
	for _, row := range m.placeholders {
		err := m.write(ctx, bykey.RowSet{
			Table: row.TableName, KeyColumns: row.Columns, Keys: []keyset.Key{row.Key},
			Deleted: []bykey.Deletion{{Holder: m.provider, Author: m.provider, At: m.lacked}},
		})
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("table %s on %s still has a temporary row with key (%s) that Healer inserted to unblock an apply worker: "+
				"delete it on that node alone (docs/operating/troubleshooting.md#changing-a-row-on-one-node). Healer's own DELETE failed: %w", row.TableName, m.node, strings.Join(row.Key, ", "), err))
		}
	}
	return failed
}
