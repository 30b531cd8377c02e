package step

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/mesh"
	"healer/internal/sql/schema"
	"healer/internal/subtables"
	"healer/topology"
)

// Discards compares the rows written by transactions that some nodes of a group discarded instead of applying
// them, as Spock can.
type Discards struct {
	Group  *mesh.Group
	Repair *repairs.Repair
	// Options say whether the rows are repaired. Rows that may differ by design are never repaired.
	Options rowsync.Options
	// Equal reports whether a whole table was found equal after the transactions were discarded. It may be nil.
	Equal func(topology.TableName) bool
}

// Compare compares the rows, except in tables that may differ by design.
func (d Discards) Compare(ctx context.Context, found []subtables.Discarded) (rowsync.Outcome, error) {
	specs, err := d.rows(ctx, found)
	if err != nil {
		return rowsync.Outcome{}, err
	}
	return d.repair(ctx, specs)
}

// CompareAll is like Compare, but also checks the tables that may differ by design, without repairing them. It fails unless all
// rows are equal in the end, and returns how many it has repaired.
func (d Discards) CompareAll(ctx context.Context, found []subtables.Discarded) (repaired int64, _ error) {
	specs, err := d.rows(ctx, found)
	if err != nil {
		return 0, err
	}
	res, err := d.repair(ctx, specs)
	err = cmp.Or(err, unequal(res))
	if err != nil {
		return res.Repaired, err
	}
	left := slices.DeleteFunc(specs, func(s rowsync.Spec) bool {
		return !slices.ContainsFunc(res.Skipped, func(skipped rowsync.Skipped) bool { return skipped.Table == s.Name })
	})
	partial, err := d.run(ctx, left, false)
	return res.Repaired, cmp.Or(err, unequal(partial))
}

// unequal returns an error if rows differ. It ignores rows that change too often to be compared, because each further write
// either replaces the row or is itself discarded.
func unequal(res rowsync.Outcome) error {
	res.Unsettled = rowsync.Found{}
	return res.Err()
}

// repair begins with the tables that have delta-apply columns. A repair commits row by row, and in this order no reader sees
// a transaction's other rows, such as its entry in a ledger, without its amounts.
func (d Discards) repair(ctx context.Context, specs []rowsync.Spec) (rowsync.Outcome, error) {
	sums, err := d.withSums(ctx, specs)
	if err != nil {
		return rowsync.Outcome{}, err
	}
	first, err := d.run(ctx, sums, true)
	if err != nil {
		return first, err
	}
	res, err := d.run(ctx, specs, true) // with them again, because their rows may have lacked parents
	res.Repaired += first.Repaired
	res.Report.Repaired += first.Report.Repaired
	return res, err
}

// withSums returns the tables that have to be repaired ahead of the others.
func (d Discards) withSums(ctx context.Context, specs []rowsync.Spec) (sums []rowsync.Spec, _ error) {
	if !d.Options.Repair || len(specs) < 2 {
		return nil, nil
	}
	conns, release, err := d.Group.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	names := make([]topology.TableName, len(specs))
	for i, s := range specs {
		names[i] = s.Name
	}
	tables, err := schema.ReadTables(ctx, conns[0], names)
	for i, t := range tables {
		if t != nil && len(t.Deltas()) > 0 {
			sums = append(sums, specs[i])
		}
	}
	return sums, err
}

// run compares the tables. With onlyMustMatch it skips those that may differ by design. Without, it compares
// all of them and repairs nothing.
func (d Discards) run(ctx context.Context, specs []rowsync.Spec, onlyMustMatch bool) (rowsync.Outcome, error) {
	if len(specs) == 0 {
		return rowsync.Outcome{}, nil
	}
	mode := rowsync.Mode{Permit: d.Repair, Options: d.Options}
	mode.Purposeful, mode.Repair, mode.Winner = onlyMustMatch, mode.Repair && onlyMustMatch, rowsync.ByEvidence{Strict: d.Repair.Automatic()}
	return rowsync.Run(ctx, d.Group, rowsync.Tables(specs...), mode)
}

// rows returns what is left to compare.
func (d Discards) rows(ctx context.Context, found []subtables.Discarded) ([]rowsync.Spec, error) {
	tables, err := d.Group.Tables(ctx)
	if d.Equal != nil {
		tables = slices.DeleteFunc(tables, func(t mesh.Table) bool { return d.Equal(t.Name) })
	}
	if err != nil || len(tables) == 0 {
		return nil, err
	}
	commits := map[commit]bool{}
	for _, link := range found {
		for _, at := range link.Commits {
			commits[commit{link.From, at}] = true
		}
	}
	return d.writtenBy(ctx, commits, rowsync.Specs(tables)), nil
}

// commit identifies a transaction by its origin and its commit timestamp, in microseconds since 1970.
type commit struct {
	author string
	at     int64
}

// writtenBy returns the rows that these transactions wrote, according to the WAL of their origins. If that does
// not cover every transaction, it returns all tables. Spock's exception log is not used, because how much it
// records depends on settings and version.
func (d Discards) writtenBy(ctx context.Context, commits map[commit]bool, replicated []rowsync.Spec) (specs []rowsync.Spec) {
	authors, unseen := map[string]bool{}, maps.Clone(commits)
	for c := range commits {
		authors[c.author] = true
	}
	for _, state := range d.Group.Nodes {
		n := d.Repair.Node(state, nil)
		if !authors[n.Name] || n.History == nil {
			continue
		}
		tail, err := n.History.Tail(ctx, n.Name, n.Authors, false, func(author string, at time.Time) bool {
			c := commit{author, at.UnixMicro()}
			if author == n.Name {
				delete(unseen, c)
			}
			return commits[c]
		})
		if err != nil {
			return replicated
		}
		for _, s := range replicated {
			if t := tail.Tables[s.Name]; t != nil {
				t.Changes = slices.DeleteFunc(t.Changes, func(c evidence.TailChange) bool { return c.Unsent })
				if t.Unnamed || len(t.Changes) > 0 {
					specs = AddRows(specs, s, RowsOfTail(s.Name, t))
				}
			}
		}
	}
	if len(unseen) > 0 {
		return replicated
	}
	return specs
}
