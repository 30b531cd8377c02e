package replay

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

// The fault codes for tables that were altered after a change in the gap.
const (
	// MigrationUnfinished: there is no evidence that the target and the source have run the same migrations.
	MigrationUnfinished = "migration_unfinished"
	// MigrationUnclear: the change cannot be expressed in the table's current columns.
	MigrationUnclear = "migration_unclear"
)

// follower tracks the relations in the WAL through renames and drops that happened after a change was logged.
type follower struct {
	source  *wal.Catalog
	laggard *apply.Session
	// unfinished is returned at the end of the stream, unless DDL in the gap stops the pass earlier.
	unfinished error
	// incomplete is returned instead of committing a transaction in which a change was skipped.
	incomplete error
}

// use is what a replay does with a change: it watches changes outside the gap, notes the keys of those that the target already
// has, and applies the rest.
type use byte

const (
	watched use = iota + 1
	noted
	applied
)

func (tx *transaction) use() use {
	switch {
	case tx.apply:
		return applied
	case tx.inGap:
		return noted
	}
	return watched
}

func (f *relation) migrated() bool {
	return f.now.Dropped || f.now.Unclear != nil || len(f.now.By) > 0
}

// follow finds the names that a relation and its columns have on the target.
func (r *replay) follow(ctx context.Context, f *relation) error {
	if r.follower == nil || f.rel.Table == r.gap.Queue {
		return nil
	}
	if f.now == nil {
		now, err := r.follower.source.Present(ctx, f.rel)
		if err != nil {
			return err
		}
		f.now = &now
	}
	// Entering the transaction at which an earlier attempt ended may reveal that it still has to be applied. The
	// relation is then placed again.
	for {
		if err := r.place(ctx, f); err != nil || !f.skipped || !r.tx.inGap || r.tx.touched {
			return err
		}
		if err := r.enter(ctx); err != nil {
			return err
		}
	}
}

// place decides to which table and columns on the target a relation's changes go, or that they are skipped.
func (r *replay) place(ctx context.Context, f *relation) error {
	use := r.tx.use()
	if f.placed >= use {
		return nil
	}
	f.placed, f.skipped = use, false
	f.named = f.now.Rel
	if f.migrated() || f.table == nil {
		f.table, f.bound = nil, false
	}
	if err := r.learn(ctx, f.rel.Table); err != nil {
		return err
	}
	if err := r.learnInterim(ctx, f); err != nil {
		return err
	}
	if !r.tables[f.rel.Table] && !r.tables[f.now.Rel.Table] {
		return nil
	}
	if use == watched && !f.migrated() {
		r.compareColumns(f.now.Rel)
		return nil
	}
	m, err := r.migration(ctx, f)
	if err != nil || r.placeAsLogged(m) {
		return err
	}
	doubt := m.doubt()
	switch {
	case doubt == "" && m.unclear() == nil:
		r.adopt(m)
	case use == watched && r.touched.Tables[f.now.Rel.Table] == nil:
		f.ignore()
	case r.hasQueue(): // the target may be between two steps of a migration in the gap
		f.ignore()
		f.skipped, r.follower.unfinished = true, r.obstacle(m, doubt)
		if use == applied {
			r.follower.incomplete = r.follower.unfinished
		}
	default:
		return r.obstacle(m, doubt)
	}
	return nil
}

// adopt maps the relation to its current names on the source.
func (r *replay) adopt(m migration) {
	if m.now.Dropped {
		m.ignore()
	} else {
		m.named = m.forTarget()
		r.compareColumns(m.now.Rel)
	}
	if (m.now.Dropped || m.now.Replaced) && m.old != nil && r.tx.inGap {
		r.compareWhole(m.old)
	}
}

// compareColumns adds to the later comparison the columns that were added after the gap touched the table. The target has
// skipped the UPDATEs that filled them.
func (r *replay) compareColumns(rel *wal.Relation) {
	if tab := r.touched.Tables[rel.Table]; tab != nil {
		rel.NoteColumns(tab)
	}
}

// compareWhole schedules all rows of a table for comparison. A table that replaced another one needs that: each node may have
// filled it from its own copy of the old table, which on the target lacked the gap.
func (r *replay) compareWhole(tab *schema.Table) {
	rel := &wal.Relation{Table: tab.Name, Identity: wal.IdentityFull}
	for _, c := range tab.Columns {
		rel.Columns = append(rel.Columns, wal.RelColumn{Name: c.Name, Key: true})
	}
	if b, err := wal.Bind(r.node, rel, tab); err == nil {
		b.Note(r.touched).Sweep = true
	}
}

// migration reads the target's tables for a relation, to compare them with the source's.
func (r *replay) migration(ctx context.Context, f *relation) (m migration, err error) {
	m = migration{relation: f, source: r.gap.Source, node: r.node, at: r.tx.time, confirmed: r.gap.Migrated || !r.tx.inGap}
	m.old, err = r.catalog(ctx, f.rel.Table)
	if err != nil {
		return m, err
	}
	m.tab, err = r.catalog(ctx, f.now.Rel.Table)
	if err != nil || m.tab == nil || m.tab.Named <= m.at || m.confirmed {
		return m, err
	}
	// The target's catalog is read on the connection that applies changes, so these must finish first.
	if err := r.target.Drain(ctx); err != nil {
		return m, err
	}
	here, err := r.follower.laggard.Renamed(ctx, m.at)
	if err != nil || len(here) < 2 || !slices.Contains(here, m.tab.Name) {
		return m, err
	}
	there, err := schema.ByCreation(ctx, r.gap.Books.Conn)
	m.swapped, _ = crossed(m.tab.Name, here, there)
	return m, err
}

// obstacle returns the Fault for a relation that cannot be mapped to a table on the target.
func (r *replay) obstacle(m migration, doubt string) error {
	if doubt != "" {
		return r.unfinished(m.relation, doubt)
	}
	return codes.New(MigrationUnclear).On(r.gap.Source).
		Remedyf("make the same ALTER TABLE on all surviving nodes; then copy the rows of failed node %s instead of "+
			"replaying its transactions, which this command previews: healer recovery run --failed %s --rows --dry-run",
			r.gap.Origin, r.gap.Origin).
		Errorf("table %s was altered on %s before %s had applied all earlier changes to it: %w",
			m.now.Rel.Table, r.gap.Source, r.node, m.unclear())
}

func (r *replay) unfinished(f *relation, why string) error {
	hint := "finish the migration on " + r.node + " and " + r.gap.Source + ", and the recovery continues"
	if r.gap.Confirm != "" && !r.gap.Migrated {
		hint += ". Only if the migration is finished and this error stays, confirm that to Healer, on " + r.node + ": " + r.gap.Confirm
	}
	return codes.New(MigrationUnfinished).On(r.node).Remedy(hint).
		Errorf("cannot replay the missing changes to table %s: %s", f.rel.Table, why)
}
