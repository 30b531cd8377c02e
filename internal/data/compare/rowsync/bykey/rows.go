package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// RowSet names the rows of one table that CompareRows compares.
type RowSet struct {
	Table topology.TableName
	// KeyColumns are the columns of each of Keys. Every peer must have a unique
	// index on them that can identify a row.
	KeyColumns []string
	Keys       []keyset.Key
	// Whole is set for a table without a key. KeyColumns are then all columns of the rows, and Keys come from keyset.WholeKey.
	// If the peers have different numbers of copies of a row, all get the greatest.
	Whole bool
	// Columns are those to compare; nil means all that every peer stores.
	Columns []string
	// Deleted says when a missing row counts as deleted although no WAL shows the deletion.
	Deleted []Deletion
	// Fork is set if the table has two histories that are to be reconciled.
	Fork *conflict.Fork
	// Wrote holds what the WAL shows about the last write of each of Keys. It is set only if the set comes from Writes.
	Wrote []Wrote
}

// Deletion is the caller's knowledge about rows that Holder lacks and other nodes have, for use when the WAL is gone. Holder
// has applied transactions from Author, none earlier than At, that the others lack. So if such a row was written before At,
// Author must have deleted it.
//   - If Of is set, this holds only for rows that Of wrote last.
//   - If All is set, it holds only for rows that all of these nodes lack.
//   - If At is zero, it holds whenever the row was written or, if Times is set, for rows written at one of those times. Times
//     must be sorted.
//   - If Whoever is set, it holds whichever node wrote the row, and Holder does not otherwise rank above the other nodes.
//
// This counts as an assumption, on which a strict policy does not act, unless the WAL of the nodes that have the row goes back
// to At. If At was set early to be safe, the WAL need only go back to Forked.
type Deletion struct {
	Holder, Author string
	Of             string
	Whoever        bool
	All            []string
	At, Forked     time.Time
	Times          []time.Time
}

// DeletedByAuthors returns the rules that a row counts as deleted if the node that wrote it last no longer has it.
func DeletedByAuthors(nodes []string) (out []Deletion) {
	for _, n := range nodes {
		out = append(out, Deletion{Holder: n, Author: n, Of: n})
	}
	return out
}

// Unstamped returns the fault for a node that has no commit timestamps for the rows it received from a lost node since the
// given time. Without them, the last update cannot be determined.
func Unstamped(holder, lost string, since time.Time, remedy string) error {
	return codes.New("timestamps_gone").On(holder).Remedy(remedy).
		Errorf("cannot copy the changes of failed node %[3]s from %[1]s to the node that missed them: %[1]s has no "+
			"commit timestamps going back to %[2]s, so Healer cannot tell which version of a row is newer. PostgreSQL "+
			"drops commit timestamps when rows are frozen or track_commit_timestamp is turned off",
			holder, since.Format(time.RFC3339), lost)
}

// RowState is the result for a row that was not the same on all peers.
type RowState string

// The states of a divergent row.
const (
	// RowDiffers: the same versions differed before and after a wait until all nodes had applied each other's commits (a
	// barrier), or two such waits if a row is missing.
	RowDiffers RowState = "differs"
	// RowRepaired: it differed, and is equal now.
	RowRepaired RowState = "repaired"
	// RowUnsettled: it was written too often to be compared.
	RowUnsettled RowState = "unsettled"
)

// Divergence is a row that is not the same on all peers, with the decision about it.
type Divergence struct {
	Key   keyset.Key
	State RowState
	// Versions has the row on each peer, sorted by node, as it was when the difference
	// was found.
	Versions []RowVersion
	// Winner is the node whose version wins, empty if the row is deleted. Losers are the
	// nodes on which the row is, or would be, repaired.
	Winner string
	Losers []string
	// Author and At are the origin and commit time of the winning write; empty and zero if the server no longer knows them.
	Author string
	At     time.Time
	// Reason says why the winner wins. If Reason.Undecided is true, there is no winner and there are no losers.
	Reason conflict.Reason
	// Changes is set if the RowSet has two diverged histories (Fork).
	Changes conflict.Changes
	// Problem is why a repair was refused; nil if none was.
	Problem error
}

// RowVersion is a row on one peer.
type RowVersion struct {
	Node    string
	Present bool
	// Digest identifies the contents; it is empty if the row does not exist.
	Digest string
	// Author and At are the row's origin and commit timestamp; empty and zero if the server no longer knows them.
	Author string
	At     time.Time
	// Undated is set if Author and At may not be those of a real write, which may have been earlier and from another node.
	Undated bool
}

// CompareRows compares the rows on all peers as Verify does, and repairs them in the same way unless policy.ReportOnly is set.
// It returns the rows that were not equal, in the order of the set. Rows that differ or keep changing are not an error.
func CompareRows(ctx context.Context, peers []Peer, set RowSet, barrier Barrier, policy Policy) (out []Divergence, err error) {
	// Later passes over two diverged histories find the repairs of earlier passes in the WAL, and those rows are mostly equal.
	f := set.Fork
	mostlyEqual := f != nil && !f.Merged.IsZero() && len(f.Chosen) == 0 && !set.Whole
	found, err := compareSets(ctx, peers, []RowSet{set}, barrier, policy, mostlyEqual)
	if found == nil {
		return nil, err
	}
	return found[0], err
}

// CompareSets is like CompareRows for rows of several tables, most of which are expected to be equal. The tables share round
// trips and barriers, and an error affects them all. No two sets may name the same table, and none may have Deleted or Fork.
func CompareSets(ctx context.Context, peers []Peer, sets []RowSet, barrier Barrier, policy Policy) ([][]Divergence, error) {
	if err := fitTogether(sets); err != nil {
		return nil, err
	}
	return compareSets(ctx, peers, sets, barrier, policy, true)
}

// CompareTogether is CompareRows for rows of several tables whose repairs depend on each other.
func CompareTogether(ctx context.Context, peers []Peer, sets []RowSet, barrier Barrier, policy Policy) ([][]Divergence, error) {
	return compareSets(ctx, peers, sets, barrier, policy, false)
}

// WithTable adds a table to the Tables of the peer that has p's name. It first appends p to all if there is no such peer.
func WithTable(all []Peer, p Peer, table topology.TableName) []Peer {
	i := slices.IndexFunc(all, func(o Peer) bool { return o.Node == p.Node })
	if i < 0 {
		i, all = len(all), append(all, p)
	}
	all[i].Tables = append(all[i].Tables, table)
	return all
}

// Unequal reads the rows once, and returns for each set the keys of those that differ at that moment. It decides nothing, and
// needs no barrier. The sets must meet the conditions of CompareSets.
func Unequal(ctx context.Context, peers []Peer, sets []RowSet, policy Policy) (_ [][]keyset.Key, err error) {
	if err := fitTogether(sets); err != nil {
		return nil, err
	}
	v, err := Join(ctx, peers, keyset.New(), policy)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	if err := v.openSets(ctx, sets); err != nil {
		return nil, err
	}
	suspects, err := v.unequal(ctx, sets, true)
	out, index := make([][]keyset.Key, len(sets)), v.positions()
	for _, s := range suspects {
		out[index[s.Table]] = append(out[index[s.Table]], s.Key)
	}
	return out, err
}

func fitTogether(sets []RowSet) error {
	seen := map[topology.TableName]bool{}
	for _, set := range sets {
		if seen[set.Table] || len(set.Deleted) > 0 || set.Fork != nil {
			return fmt.Errorf("internal error: table %s was wrongly grouped together with other tables for a comparison; please report this as a bug", set.Table)
		}
		seen[set.Table] = true
	}
	return nil
}

func compareSets(ctx context.Context, peers []Peer, sets []RowSet, barrier Barrier, policy Policy, mostlyEqual bool) (_ [][]Divergence, err error) {
	v, err := Join(ctx, peers, keyset.New(), policy)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	v.barrier = barrier
	if err := v.openSets(ctx, sets); err != nil {
		return nil, err
	}
	return v.divergences(ctx, sets, mostlyEqual)
}

// divergences compares the rows of the sets, one set for each of v.tables, and returns those that were not equal.
func (v *Verifier) divergences(ctx context.Context, sets []RowSet, mostlyEqual bool) ([][]Divergence, error) {
	suspects, err := v.unequal(ctx, sets, mostlyEqual)
	if err != nil {
		return nil, err
	}
	v.duplicates.named = suspects
	if _, err := v.judgeAll(ctx, suspects); err != nil {
		return nil, err
	}
	suspects = slices.DeleteFunc(slices.Concat(suspects, v.duplicates.met), func(s *Suspect) bool { return s.closed && !s.divergent })
	out, index, count := make([][]Divergence, len(sets)), v.positions(), make([]int, len(sets))
	for _, s := range suspects {
		count[index[s.Table]]++
	}
	for _, s := range suspects {
		i := index[s.Table]
		out[i] = append(slices.Grow(out[i], count[i]-len(out[i])), s.divergence())
	}
	return out, nil
}

// positions has the position of each table among the sets.
func (v *Verifier) positions() map[*Compared]int {
	index := map[*Compared]int{}
	for i, t := range v.tables {
		index[t] = i
	}
	return index
}

// openSets opens the table of each set.
func (v *Verifier) openSets(ctx context.Context, sets []RowSet) error {
	if err := v.limitLocks(ctx); err != nil {
		return err
	}
	for some := range slices.Chunk(sets, tablesAtOnce) {
		names := make([]topology.TableName, len(some))
		for i, set := range some {
			names[i] = set.Table
		}
		defined, err := v.define(ctx, names)
		if err != nil {
			return err
		}
		for i, set := range some {
			t, err := v.openSet(set, defined[i])
			if err != nil {
				return err
			}
			v.tables = append(v.tables, t)
		}
	}
	return nil
}

// limitLocks gives the sessions the policy's LockTimeout.
func (v *Verifier) limitLocks(ctx context.Context) error {
	if v.Policy.LockTimeout <= 0 {
		return nil
	}
	limit := []db.Setting{db.Set("lock_timeout", strconv.FormatInt(v.Policy.LockTimeout.Milliseconds(), 10))}
	var all errgroup.Group
	for _, s := range v.Survivors {
		all.Go(func() error {
			if err := db.Configure(ctx, s.Conn, limit); err != nil {
				return s.Wrap(err)
			}
			return nil
		})
	}
	return all.Wait()
}

// openSet prepares the table of a set of rows for comparison, as open does, and applies the set's own options, such as its
// columns.
func (v *Verifier) openSet(set RowSet, defined []*schema.Table) (*Compared, error) {
	if set.Whole {
		v.Touched.Tables[set.Table] = &keyset.Table{Columns: set.KeyColumns, Whole: true}
	}
	t, err := v.open(set.Table, set.KeyColumns, defined)
	if err != nil {
		return nil, err
	}
	t.setPartings(set.Deleted)
	if set.Fork != nil && slices.Contains(t.Names, set.Fork.Node) {
		t.fork, t.byColumn = set.Fork, false
	}
	if set.Columns != nil {
		t.Columns = slices.DeleteFunc(t.Columns, func(c string) bool { return !slices.Contains(set.Columns, c) })
		t.deltas = t.deltaColumns()
	}
	t.doubtsSums = v.doubtsSums(t)
	if source := v.Policy.Source; source != "" && !slices.Contains(t.Names, source) {
		return nil, codes.New("source_unknown").On(source).Remedy("name one of these as the source").
			Errorf("source node %s is not among the nodes on which table %s is compared: %s",
				source, set.Table, strings.Join(t.Names, ", "))
	}
	return t, nil
}

// unequal reads the rows of the sets, and returns those that need a decision.
func (v *Verifier) unequal(ctx context.Context, sets []RowSet, mostlyEqual bool) (suspects []*Suspect, err error) {
	if mostlyEqual {
		sets, err = v.doubtfulOf(ctx, sets)
		if err != nil {
			return nil, err
		}
	}
	for i, set := range sets {
		named, err := v.tables[i].named(set)
		if err != nil {
			return nil, err
		}
		suspects = append(suspects, named...)
	}
	if err := v.Read(ctx, suspects); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(suspects, (*Suspect).agreed), nil
}

// Decide returns what CompareRows would do with a row that has these versions on the peers, which must be sorted by name.
// winner is the node whose version wins, or empty if the row is deleted. losers are the nodes on which the row is repaired,
// and there are none if it is undecided.
func Decide(versions []RowVersion, deleted []Deletion) (winner string, losers []string) {
	s := &Suspect{Table: &Compared{}, Touch: &keyset.Row{}, closed: true}
	for _, v := range versions {
		s.Table.Names, s.Dated = append(s.Table.Names, v.Node), append(s.Dated, v.version())
	}
	if conflict.Equal(s.Dated) {
		return "", nil
	}
	v := &Verifier{Touched: keyset.New()}
	s.Table.setPartings(deleted)
	s.verdict = v.decide(s)
	d := s.divergence()
	return d.Winner, d.Losers
}

// named returns a Suspect for each row of a set. Keys that are different spellings of the same value yield only one.
func (t *Compared) named(set RowSet) ([]*Suspect, error) {
	if err := t.checkKeys(set); err != nil {
		return nil, err
	}
	var all []*Suspect
	named := map[string]bool{}
	for i, k := range set.Keys {
		if id := schema.Spelling(t.On[0].Key, k).ID(); t.Whole || !named[id] {
			s := &Suspect{Table: t, Key: k, Touch: &keyset.Row{}}
			s.crossed = i < len(set.Wrote) && set.Wrote[i].Crossed
			if set.mayBeCrossed(i) {
				s.doubt()
			}
			named[id], all = true, append(all, s)
		}
	}
	return all, nil
}

func (t *Compared) checkKeys(set RowSet) error {
	for _, k := range set.Keys {
		if len(k) != len(t.On[0].Key) {
			return fmt.Errorf("the primary key or replica identity of %s seems to have been changed after one of its rows was written: the row's key has %d values, but the table's key now has %d columns; compare the whole table with healer verify", t.Name, len(k), len(t.On[0].Key))
		}
	}
	return nil
}

// mayBeCrossed reports whether row i is crossed, or nothing is known about its writes.
func (s RowSet) mayBeCrossed(i int) bool { return i >= len(s.Wrote) || s.Wrote[i].Crossed }

// divergence describes a suspect after its comparison.
func (s *Suspect) divergence() Divergence {
	if !s.closed {
		return Divergence{Key: s.Key, State: RowUnsettled, Problem: s.problem, Versions: s.readings()}
	}
	d := Divergence{
		Key: s.Key, State: RowDiffers, Problem: s.problem, Versions: s.found,
		Author: s.verdict.By.Author, At: s.verdict.By.Time(), Reason: s.verdict.Reason, Changes: s.changes,
	}
	if s.equal {
		d.State = RowRepaired
	}
	if s.verdict.Winner >= 0 {
		d.Winner = s.Table.Names[s.verdict.Winner]
	}
	for _, i := range s.verdict.Losers {
		d.Losers = append(d.Losers, s.Table.Names[i])
	}
	return d
}
