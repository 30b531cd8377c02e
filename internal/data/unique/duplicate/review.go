package duplicate

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// If other rows may reference two rows with the same unique value, the duplicate is not decided within a backlog, because their
// children may not have arrived yet. The change is skipped and the rows are marked, that is, recorded on the server. Review later
// decides by their state on all nodes.

// Outcome is what is to become of two marked rows.
type Outcome int

// The outcomes. In the last three, the first row is the one that loses.
const (
	// Apart: they no longer collide, and each only has to reach all nodes.
	Apart Outcome = iota
	// Away: the node that has one of the rows is not taking part.
	Away
	// Ask: a person has to choose.
	Ask
	// Combine: both rows describe the same thing, and are combined. The first is deleted, and its children get the second as
	// their parent.
	Combine
	// Replace: the first row is a different thing and has no children, so it is deleted.
	Replace
	// Revert: the first row gets back the value that another node still has for it.
	Revert
)

// Verdict is the decision about two marked rows.
type Verdict struct {
	topology.Duplicate
	Outcome Outcome
	// Why explains a question. Value is what the rows share, as in (mail)=(a@example.com), if they collide.
	Why, Value string
	// Rows has the latest version of each of the two rows.
	Rows [2]Latest
	// Lacking is set if some node lacks one of the rows that another has.
	Lacking bool
}

// Latest is the version of a row that was written last on any node. Its Values are nil if no node has the row.
type Latest struct {
	conflict.Rival
	Node   string
	Values integrity.Row
}

// swapped returns the verdict with the other row first.
func (v Verdict) swapped() Verdict {
	slices.Reverse(v.Keys[:])
	slices.Reverse(v.Nodes[:])
	slices.Reverse(v.Rows[:])
	return v
}

// Review decides about marked rows. away lists the nodes of the cluster that are not taking part.
func Review(ctx context.Context, s *Settlement, marked []topology.Duplicate, away []string) (out []Verdict, err error) {
	for _, p := range s.nodes { // repairs may have created replication origins since
		p.authors, err = db.ReadAuthors(ctx, p.Conn, p.Name, p.Authors)
		if err != nil {
			return nil, p.wrap(err)
		}
	}
	for rest := slices.Clone(marked); len(rest) > 0; {
		first := rest[0]
		together := func(d topology.Duplicate) bool {
			return d.Table == first.Table && slices.Equal(d.Columns, first.Columns)
		}
		r := &review{Settlement: s, away: away}
		for _, d := range rest {
			if together(d) {
				r.verdicts = append(r.verdicts, Verdict{Duplicate: d})
			}
		}
		if err := r.run(ctx, first.Table, first.Columns); err != nil {
			return nil, err
		}
		out, rest = append(out, r.verdicts...), slices.DeleteFunc(rest, together)
	}
	return out, nil
}

// review is the Review of one table. The rows of verdict i are at positions 2i and 2i+1 in keys.
type review struct {
	*Settlement
	away     []string
	verdicts []Verdict
	on       sides
	keys     []keyset.Key
	found    map[string][]conflict.Rival
}

func (r *review) latest(at int) *Latest { return &r.verdicts[at/2].Rows[at%2] }

func (r *review) run(ctx context.Context, table topology.TableName, columns []string) (err error) {
	r.on = sides{}
	for _, p := range r.nodes {
		t, err := p.table(ctx, table, columns)
		if err != nil {
			return err
		}
		if t.key != nil {
			r.on[p.Name], t.unlocked = t, true
		}
	}
	if len(r.on) == 0 {
		return nil // the table is gone, or has another key
	}
	for _, v := range r.verdicts {
		r.keys = append(r.keys, v.Keys[0], v.Keys[1])
	}
	some := r.on[slices.Min(slices.Collect(maps.Keys(r.on)))]
	r.found, err = r.on.rivals(ctx, some.tab.Stored(), r.keys)
	if err != nil {
		return err
	}
	likeness, err := ReadLikeness(ctx, some.on.Conn, some.tab, columns, some.guard.Outgoing)
	if err != nil {
		return some.on.wrap(err)
	}
	r.findLatest()
	for _, read := range []func(context.Context, *partyTable) error{r.readLatest, r.probe} {
		for _, t := range r.on {
			if err := read(ctx, t); err != nil {
				return err
			}
		}
	}
	for i := range r.verdicts {
		r.verdicts[i] = r.decide(i, likeness, some.guard.Incoming)
	}
	return nil
}

// findLatest picks the latest version of each row. A node that is being filled (Rules.Copy) has the commit timestamps of the
// copy, so its version counts only if there is no other.
func (r *review) findLatest() {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(r.found)), func(node string) bool { return node == r.rules.Copy })
	if r.found[r.rules.Copy] != nil {
		names = append(names, r.rules.Copy)
	}
	for at := range r.keys {
		best, referrer := r.latest(at), ""
		for _, node := range names {
			row := r.found[node][at]
			if row.Referrer != "" && referrer == "" {
				referrer = row.Referrer
			}
			if row.Present && (!best.Present || node != r.rules.Copy && row.Stamp.After(best.Stamp)) {
				best.Rival, best.Node = row, node
			}
		}
		best.Referrer = referrer
	}
}

// readLatest reads and dates the latest versions that a node has.
func (r *review) readLatest(ctx context.Context, t *partyTable) error {
	var rows []*Latest
	var keys []keyset.Key
	var versions []*conflict.Version
	for at, key := range r.keys {
		if row := r.latest(at); row.Node == t.on.Name {
			rows, keys, versions = append(rows, row), append(keys, key), append(versions, &row.Version)
		}
	}
	contents, err := t.contents(ctx, keys)
	if err != nil {
		return err
	}
	for i, values := range contents {
		rows[i].Values = values
	}
	return t.on.Date(ctx, t.tab, t.key, keys, versions)
}

// probe finds out which second rows collide with the first rows on one node.
func (r *review) probe(ctx context.Context, t *partyTable) error {
	var asked []*Verdict
	var rows []integrity.Row
	for i := range r.verdicts {
		if v := &r.verdicts[i]; v.Rows[0].Node == t.on.Name && v.Rows[0].Values != nil && v.Rows[1].Values != nil {
			asked, rows = append(asked, v), append(rows, v.Rows[1].Values)
		}
	}
	return t.on.wrap(t.inTheWay(ctx, t.on.Conn, rows, func(d Duplicate) {
		if v := asked[d.change]; slices.Equal(schema.Spelling(t.key, d.rows.other()), schema.Spelling(t.key, v.Keys[0])) {
			v.Value = d.Value
		}
	}))
}

// decide works out what to do about the i-th duplicate under review, and returns its verdict with that outcome.
func (r *review) decide(i int, likeness Likeness, incoming []schema.ForeignKey) Verdict {
	v := r.verdicts[i]
	for _, has := range r.found {
		v.Lacking = v.Lacking || has[2*i].Present != v.Rows[0].Present || has[2*i+1].Present != v.Rows[1].Present
	}
	combined := v.State == topology.DuplicateMerging || v.State == topology.DuplicateMerged
	switch first, second := v.Rows[0].Values != nil, v.Rows[1].Values != nil; {
	case combined && second && (!first || v.Value != "" || !r.sideBySide(i)):
		v.Outcome, v.Referenced = Combine, v.referencedNow(incoming)
		return v
	case !second && slices.Contains(r.away, v.Nodes[1]), !first && slices.Contains(r.away, v.Nodes[0]):
		v.Outcome = Away
		return v
	case v.Value == "":
		return v
	}
	for row := range v.Rows {
		v.Rows[row].Vanishes = !r.found[v.Rows[1-row].Node][2*i+row].Present
		v.Rows[row].Kept = r.kept(v, 2*i+row)
	}
	v.Ordered = v.Rows[0].Kept != v.Rows[1].Kept || slices.Contains(r.lists.combined, v.Table)
	difference := likeness.Difference(v.Rows[0].Values, v.Rows[1].Values)
	v = choose(r.rules.Policy, v, v.Ordered || difference == "" && r.combines())
	if v.Outcome == Ask && difference != "" {
		v.Why = difference + ", and " + v.Why
	}
	v.Since = 0
	if v.Outcome == Combine {
		v = v.withReferenced(incoming)
	}
	if v.Outcome == Combine && v.Rows[0].Kept == v.Rows[1].Kept { // else the operator chose the second row's values too
		v.Since = max(v.Rows[0].Stamp.At, 1)
	}
	return v
}

// sideBySide reports whether some node has both rows of a pair that is already being combined. The first row is then no mere
// leftover: an undo has restored it, a new row has its key, or it is a child that a client has changed so that it no longer
// collides. When a new row is combined into an old one, the old one is on that node all along, but in an earlier version,
// which does not count.
func (r *review) sideBySide(i int) bool {
	v := r.verdicts[i]
	for _, has := range r.found {
		if first, second := has[2*i], has[2*i+1]; first.Present && second.Present && (second.Digest == v.Rows[1].Digest || second.Stamp.At >= v.Since) {
			return true
		}
	}
	return false
}

// kept reports whether a row must be kept regardless of the policy: an operator has chosen a node that has it, or the other
// row exists only on a node that is being filled.
func (r *review) kept(v Verdict, at int) bool {
	row, other := v.Rows[at%2], v.Rows[1-at%2]
	has := r.found[r.answer(v.Table)]
	if has == nil {
		return other.Node == r.rules.Copy
	}
	return has[at].Present && (!has[at^1].Present || has[at].Digest == row.Digest)
}

// choose sets the outcome, and puts the losing row first. same is set if the rows describe the same thing.
func choose(policy conflict.Resolution, v Verdict, same bool) Verdict {
	a, b := v.Rows[0].Rival, v.Rows[1].Rival
	if same {
		a.Referrer, b.Referrer = "", ""
	}
	firstWins, why, ask := policy.Duel(a, b)
	if same && why != conflict.Chosen && a.Vanishes != b.Vanishes {
		firstWins = b.Vanishes // a new row is combined into an old one
	}
	if firstWins {
		v = v.swapped()
	}
	switch loser := v.Rows[0]; {
	case same && loser.Vanishes && ask != conflict.AskPolicy:
		v.Outcome = Combine
	case ask != "":
		v.Outcome, v.Why = Ask, because(ask, loser.Rival, v.Nodes[0])
	case loser.Vanishes:
		v.Outcome = Replace
	case loser.Referrer != "" && why != conflict.Chosen:
		v.Outcome, v.Why = Ask, because(conflict.AskReferenced, loser.Rival, v.Nodes[0])
	default:
		v.Outcome = Revert
	}
	return v
}

// withReferenced records the values outside the key by which children reference the rows. They must be kept in the mark,
// because the first row will be gone by the time its last children arrive.
func (v Verdict) withReferenced(incoming []schema.ForeignKey) Verdict {
	var err error
	v.Referenced, err = Referenced(incoming, v.Columns, v.Rows[0].Values, v.Rows[1].Values)
	if err != nil {
		v.Outcome, v.Why = Ask, err.Error()
	}
	return v
}

// referencedNow returns Referenced for a pair that is already being combined, updated with the values that clients have given
// the rows since.
func (v Verdict) referencedNow(incoming []schema.ForeignKey) map[string][2]string {
	first := integrity.Row{}
	for _, f := range incoming {
		for _, name := range f.ParentColumns {
			first[name] = v.Rows[0].Values[name]
			if marked, known := v.Referenced[name]; known && first[name] == nil {
				first[name] = []byte(marked[0])
			}
		}
	}
	now, err := Referenced(incoming, v.Columns, first, v.Rows[1].Values)
	if err != nil {
		return v.Referenced
	}
	return now
}

// Referenced computes topology.Duplicate.Referenced for combining the row from into the row to.
func Referenced(incoming []schema.ForeignKey, key []string, from, to integrity.Row) (out map[string][2]string, err error) {
	for _, f := range incoming {
		for _, name := range f.ParentColumns {
			switch _, stored := from[name]; {
			case f.Period, !stored:
				return nil, fmt.Errorf("the rows of %s that reference one of two duplicate rows cannot be moved to the other: "+
					"their foreign key %s uses PERIOD or references a generated column", f.Child.Name, f.Name)
			case slices.Contains(key, name), from[name] == nil:
			case to[name] == nil:
				return nil, fmt.Errorf("the duplicate row that would be kept has NULL in column %s, so the rows of %s that reference the other one by that column cannot be moved to it", name, f.Child.Name)
			case out == nil:
				out = map[string][2]string{}
				fallthrough
			default:
				out[name] = [2]string{string(from[name]), string(to[name])}
			}
		}
	}
	return out, nil
}

// Compare adds both rows of a verdict to those that are compared afterwards.
func Compare(s *Settlement, v Verdict) {
	for i, key := range v.Keys {
		row := s.contestRow(v.Table, v.Columns, key, v.Rows[i].Node)
		if i == 0 && v.Outcome == Revert {
			row.NoteLostClash(keyset.LostClash{Write: v.Rows[0].Write(), To: v.Rows[1].Write()})
		}
	}
}

// Contest adds a row to those that are compared afterwards. deleted, if not nil, is a deletion of the row that no WAL shows
// under this key.
func Contest(s *Settlement, table topology.TableName, columns []string, key keyset.Key, deleted *keyset.Stamp) {
	if row := s.contestRow(table, columns, key, ""); deleted != nil {
		row.Deleted(*deleted)
	}
}
