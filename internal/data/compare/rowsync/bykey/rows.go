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

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// RowSet names the rows of one table that CompareRows compares.
type RowSet struct {
	Table topology.TableName
	// KeyColumns are the columns of each of Keys. Every peer must have a unique
	// index on them that can identify a row.
	KeyColumns []string
	Keys       []keyset.Key
	// Whole is set for a table without a key: KeyColumns are the columns of the rows, and Keys come
	// from WholeKey. If the peers have different numbers of copies of a row, all get the greatest.
	Whole bool
	// Columns are those to compare; nil means all that every peer stores.
	Columns []string
	// Deleted says when a missing row counts as deleted although no log shows it.
	Deleted []Deletion
	// Fork is set if the table has two histories that are to be merged.
	Fork *conflict.Fork
	// Wrote is what the log shows of the last write of each of Keys, in a set that Writes has made.
	Wrote []Wrote
}

// Deletion is knowledge that replaces a lost log, about rows that Holder lacks and others
// have. If such a row was written before At, Author deleted it: Holder has had
// transactions of Author, none earlier than At, that the others lack. If Of is set, this
// holds only for rows that Of wrote last; if All is set, only for rows that all of these
// nodes lack. If At is zero, it holds whenever the row was written, or at one of the Times,
// which are sorted, if there are any. If Whoever is set, it holds whoever wrote the row, and
// Holder is otherwise no better a source than the others.
//
// It is an assumption, which a strict policy does not act on, unless the logs of the nodes that
// have the row reach back to At or, if that is only a cautious choice, to Forked.
type Deletion struct {
	Holder, Author string
	Of             string
	Whoever        bool
	All            []string
	At, Forked     time.Time
	Times          []time.Time
}

// DeletedByAuthors says that a row was deleted if the node that wrote it last lacks it.
func DeletedByAuthors(nodes []string) (out []Deletion) {
	for _, n := range nodes {
		out = append(out, Deletion{Holder: n, Author: n, Of: n})
	}
	return out
}

// Unstamped is the fault for a holder without commit timestamps for the rows it has
// received of a lost node since that time. Without them, nobody can tell which update is
// the last.
func Unstamped(holder, lost string, since time.Time, remedy string) error {
	return &topology.Fault{
		Class: topology.Permanent, Code: "timestamps_gone", Node: holder, Hint: remedy,
		Err: fmt.Errorf("%s has no commit timestamps from %s on, when the gap of %s begins: they are kept since track_commit_timestamp was last turned on, "+
			"and not of rows that were frozen. Its rows would lose to older ones of others", holder, since.Format(time.RFC3339), lost),
	}
}

// RowState is the result for a row that was not the same on all peers.
type RowState string

// The states of a divergent row.
const (
	// RowDiffers: the same versions differed before and after a barrier, or two if a row is missing.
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
	// Author and At are the author and time of the winning write; empty and zero if the
	// server no longer knows them.
	Author string
	At     time.Time
	// Reason is why the winner stands. If it is Undecided, there is no winner and there are no losers.
	Reason conflict.Reason
	// Changes is set if the RowSet has a Fork.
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
	// Author wrote the row, At is its commit timestamp; empty and zero if the server no
	// longer knows them.
	Author string
	At     time.Time
	// Undated is set if these are not shown to be those of a write: it may have been earlier, and another node's.
	Undated bool
}

// CompareRows compares the rows on all peers as Verify does, and repairs them in the same
// way unless policy.ReportOnly is set. It returns the rows that were not equal, in the
// order of the set. Rows that differ or do not settle are not an error.
func CompareRows(ctx context.Context, peers []Peer, set RowSet, barrier Barrier, policy Policy) (out []Divergence, err error) {
	// The later passes of a merge find its own repairs in the logs.
	f := set.Fork
	mostlyEqual := f != nil && !f.Merged.IsZero() && len(f.Chosen) == 0 && !set.Whole
	found, err := compareSets(ctx, peers, []RowSet{set}, barrier, policy, mostlyEqual)
	if found == nil {
		return nil, err
	}
	return found[0], err
}

// CompareSets is CompareRows for rows of several tables, of which most are expected to be equal. They share round trips
// and barriers, and an error concerns them all. No two sets may have the same table, and none Deleted or a Fork.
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

// WithTable adds a table to the Tables of the peer with p's name, and p to all if there is none.
func WithTable(all []Peer, p Peer, table topology.TableName) []Peer {
	i := slices.IndexFunc(all, func(o Peer) bool { return o.Node == p.Node })
	if i < 0 {
		i, all = len(all), append(all, p)
	}
	all[i].Tables = append(all[i].Tables, table)
	return all
}

// Unequal reads the rows of such sets once, and returns for each set the keys of those that are not equal now. It
// judges nothing, and needs no barrier.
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
			return fmt.Errorf("these rows of table %s cannot be compared together with others", set.Table)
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

// divergences compares the rows of a set for each of the verifier's tables, and returns those that were not equal.
func (v *Verifier) divergences(ctx context.Context, sets []RowSet, mostlyEqual bool) ([][]Divergence, error) {
	suspects, err := v.unequal(ctx, sets, mostlyEqual)
	if err != nil {
		return nil, err
	}
	v.duels.named = suspects
	if _, err := v.judgeAll(ctx, suspects); err != nil {
		return nil, err
	}
	suspects = slices.DeleteFunc(slices.Concat(suspects, v.duels.met), func(s *Suspect) bool { return s.closed && !s.divergent })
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

// openSet is open for the table of a set.
func (v *Verifier) openSet(set RowSet, defined []*schema.Table) (*Compared, error) {
	if set.Whole {
		v.Touched.Tables[set.Table] = &keyset.Table{Columns: set.KeyColumns, Whole: true}
	}
	t, err := v.open(set.Table, set.KeyColumns, defined)
	if err != nil {
		return nil, err
	}
	t.parted(set.Deleted)
	if set.Fork != nil && slices.Contains(t.Names, set.Fork.Node) {
		t.fork, t.byColumn = set.Fork, false
	}
	if set.Columns != nil {
		t.Columns = slices.DeleteFunc(t.Columns, func(c string) bool { return !slices.Contains(set.Columns, c) })
	}
	if source := v.Policy.Source; source != "" && !slices.Contains(t.Names, source) {
		return nil, &topology.Fault{
			Class: topology.Permanent, Code: "source_unknown", Node: source,
			Err: fmt.Errorf("table %s is compared on %s", set.Table, strings.Join(t.Names, ", ")), Hint: "name one of these",
		}
	}
	return t, nil
}

// unequal reads the rows of the sets, and returns those that need a decision.
func (v *Verifier) unequal(ctx context.Context, sets []RowSet, mostlyEqual bool) (suspects []*Suspect, err error) {
	for i, set := range sets {
		named, err := v.tables[i].named(set)
		if err != nil {
			return nil, err
		}
		suspects = append(suspects, named...)
	}
	if mostlyEqual {
		if suspects, err = v.doubtful(ctx, suspects); err != nil {
			return nil, err
		}
	}
	if err := v.Read(ctx, suspects); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(suspects, (*Suspect).agreed), nil
}

// Decide returns what CompareRows does with a row of which the peers, sorted by name, have these versions: the node whose
// version wins, empty if the row is deleted, and those on which it is repaired: none if it is undecided.
func Decide(versions []RowVersion, deleted []Deletion) (winner string, losers []string) {
	s := &Suspect{Table: &Compared{}, Touch: &keyset.Row{}, closed: true}
	for _, v := range versions {
		s.Table.Names, s.Dated = append(s.Table.Names, v.Node), append(s.Dated, v.version())
	}
	if conflict.Equal(s.Dated) {
		return "", nil
	}
	v := &Verifier{Touched: keyset.New()}
	s.Table.parted(deleted)
	s.ruling = v.decide(s)
	d := s.divergence()
	return d.Winner, d.Losers
}

// named returns the rows of a set, each once: two keys may be spellings of the same one.
func (t *Compared) named(set RowSet) ([]*Suspect, error) {
	var all []*Suspect
	named := map[string]bool{}
	for i, k := range set.Keys {
		if len(k) != len(t.On[0].Key) {
			return nil, fmt.Errorf("table %s: a key of %d values for %d columns", t.Name, len(k), len(t.On[0].Key))
		}
		if id := schema.Spelling(t.On[0].Key, k).ID(); t.Whole || !named[id] {
			s := &Suspect{Table: t, Key: k, Touch: &keyset.Row{}}
			if i >= len(set.Wrote) || set.Wrote[i].Crossed {
				s.doubt()
			}
			named[id], all = true, append(all, s)
		}
	}
	return all, nil
}

// divergence describes a suspect after its comparison.
func (s *Suspect) divergence() Divergence {
	if !s.closed {
		return Divergence{Key: s.Key, State: RowUnsettled, Problem: s.problem, Versions: s.readings()}
	}
	d := Divergence{
		Key: s.Key, State: RowDiffers, Problem: s.problem, Versions: s.found,
		Author: s.ruling.By.Author, At: s.ruling.By.Time(), Reason: s.ruling.Reason, Changes: s.changes,
	}
	if s.equal {
		d.State = RowRepaired
	}
	if s.ruling.Winner >= 0 {
		d.Winner = s.Table.Names[s.ruling.Winner]
	}
	for _, i := range s.ruling.Losers {
		d.Losers = append(d.Losers, s.Table.Names[i])
	}
	return d
}
