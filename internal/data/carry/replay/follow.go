package replay

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// The codes of faults for tables that were altered since a change of the gap.
const (
	// MigrationUnfinished: nothing shows that T and S have had the same migrations.
	MigrationUnfinished = "migration_unfinished"
	// MigrationUnclear: the change cannot be expressed in the table's present columns.
	MigrationUnclear = "migration_unclear"
)

// follower follows the relations of the log through migrations.
type follower struct {
	source  *wal.Catalog
	laggard *apply.Session
	// unfinished is returned at the end of the log, unless DDL in the gap has stopped the pass before.
	unfinished error
	// incomplete is returned instead of committing a transaction of which a change was passed over.
	incomplete error
}

// use is what a replay does with a change.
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

// follow gives a relation the names under which T has it.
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
	// Entering a transaction that an earlier attempt has ended at may show that it is still to be applied.
	for {
		if err := r.place(ctx, f); err != nil || !f.aside || !r.tx.inGap || r.tx.touched {
			return err
		}
		if err := r.enter(ctx); err != nil {
			return err
		}
	}
}

// place decides where the changes of a relation go.
func (r *replay) place(ctx context.Context, f *relation) error {
	use := r.tx.use()
	if f.placed >= use {
		return nil
	}
	f.placed, f.aside = use, false
	f.named = f.now.Rel
	if f.migrated() || f.table == nil {
		f.table, f.bound = nil, false
	}
	if err := r.learn(ctx, f.rel.Table); err != nil {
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
	switch queued := r.gap.Queue.Name != ""; {
	case queued && use == applied && m.awaitsDDL(r.account.originIDs):
		f.named, r.follower.unfinished = f.rel, r.unfinished(f, "it was altered on "+r.gap.Source)
	case doubt == "" && m.unclear() == nil:
		r.adopt(m)
	case use == watched && r.touched.Tables[f.now.Rel.Table] == nil:
		f.ignore()
	case queued: // T may be between two steps of a migration in the gap
		f.ignore()
		f.aside, r.follower.unfinished = true, r.obstacle(m, doubt)
		if use == applied {
			r.follower.incomplete = r.follower.unfinished
		}
	default:
		return r.obstacle(m, doubt)
	}
	return nil
}

// adopt uses the present names.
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

// compareColumns includes columns in the comparison that were added after the gap touched the table: T
// has skipped the updates that filled them.
func (r *replay) compareColumns(rel *wal.Relation) {
	if tab := r.touched.Tables[rel.Table]; tab != nil {
		rel.NoteColumns(tab)
	}
}

// compareWhole has all rows of a table compared that took the place of another one: each node may have
// filled it from its own copy, T without the gap.
func (r *replay) compareWhole(tab *schema.Table) {
	rel := &wal.Relation{Table: tab.Name, Identity: wal.IdentityFull}
	for _, c := range tab.Columns {
		rel.Columns = append(rel.Columns, wal.RelColumn{Name: c.Name, Key: true})
	}
	if b, err := wal.Bind(r.node, rel, tab); err == nil {
		b.Note(r.touched).Sweep = true
	}
}

// migration reads T's side of a relation.
func (r *replay) migration(ctx context.Context, f *relation) (m migration, err error) {
	m = migration{relation: f, source: r.gap.Source, node: r.node, at: r.tx.time, confirmed: r.gap.Migrated || !r.tx.inGap}
	if m.old, err = r.catalog(ctx, f.rel.Table); err != nil {
		return m, err
	}
	if m.tab, err = r.catalog(ctx, f.now.Rel.Table); err != nil || m.tab == nil || m.tab.Named <= m.at || m.confirmed {
		return m, err
	}
	// T's catalog is read in the session that applies.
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

// obstacle is the fault for a relation that cannot be placed.
func (r *replay) obstacle(m migration, doubt string) error {
	if doubt != "" {
		return r.unfinished(m.relation, doubt)
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: MigrationUnclear, Node: r.gap.Source,
		Err:  fmt.Errorf("table %s was altered while %s lacked changes of it: %w", m.now.Rel.Table, r.node, m.unclear()),
		Hint: "finish the migration on all survivors; then healer recovery run --failed " + r.gap.Origin + " --rows --dry-run shows how the rows can be carried in place of the transactions",
	}
}

func (r *replay) unfinished(f *relation, why string) error {
	hint := "finish the migration on " + r.node + " and " + r.gap.Source + ", then the recovery goes on"
	if r.gap.Confirm != "" && !r.gap.Migrated {
		hint += "; if both have had all of it, say so on " + r.node + ": " + r.gap.Confirm
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: MigrationUnfinished, Node: r.node, Hint: hint,
		Err: fmt.Errorf("the gap has changes of table %s: %s", f.rel.Table, why),
	}
}
