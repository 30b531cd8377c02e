package duplicate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// A Backlog decides between two rows by their current state on the provider and the subscriber, not by the change that hit the
// conflict. So all links reach the same result, in whatever order they are healed. If the two rows no longer collide, the
// change is skipped, and the comparison afterwards copies whatever is missing.

// sides returns the table on all nodes that have it. The provider is among them, unless it has dropped the table.
func (l *Backlog) sides(ctx context.Context, b *wal.Binding) (sides, error) {
	out := sides{}
	for _, p := range l.nodes {
		t, err := p.table(ctx, b.Rel.Table, b.KeyColumns())
		switch {
		case err != nil:
			return nil, err
		case t.key != nil:
			out[p.Name], t.unlocked = t, p.Name == l.node
		case p.Name == l.provider && t.tab == nil && l.rules.Migrated:
		case p.Name == l.provider || p.Name == l.node:
			return nil, codes.New("key_differs").On(p.Name).Errorf("this node has no table %s with a primary key or "+
				"unique key on the columns %q", b.Rel.Table, b.KeyColumns())
		}
	}
	return out, nil
}

// admit asks the gate for permission. As with conflicts during a replay, the rows do not count towards the size limit of a
// repair: clients wrote both versions, and one has to lose.
func (l *Backlog) admit(ctx context.Context, b *wal.Binding, rows int) error {
	return gate.Of(l.party(l.node).gate).Admit(ctx, gate.Intent{Table: b.Rel.Table, Nodes: []string{l.node}, Rows: rows})
}

// Keys implements apply.Referee.
func (l *Backlog) Keys(ctx context.Context, b *wal.Binding, keys []keyset.Key) ([]apply.Decision, error) {
	l.deciding.Lock()
	defer l.deciding.Unlock()
	on, err := l.sides(ctx, b)
	if err != nil {
		return nil, err
	}
	if on[l.provider] == nil {
		return slices.Repeat([]apply.Decision{{Why: conflict.ByPolicy}}, len(keys)), l.admit(ctx, b, len(keys))
	}
	found, err := on.rivals(ctx, b.Rel.Names(), keys)
	if err != nil {
		return nil, err
	}
	for _, node := range []string{l.provider, l.node} {
		if err := on[node].date(ctx, keys, found[node]); err != nil {
			return nil, err
		}
	}
	if err := on.findSharedNumbers(ctx, keys, found); err != nil {
		return nil, err
	}
	named, err := l.namings(ctx, on, keys, found)
	if err != nil {
		return nil, err
	}
	out := make([]apply.Decision, len(keys))
	for i, key := range keys {
		row := map[string]conflict.Rival{}
		for node, all := range found {
			row[node] = all[i]
		}
		out[i], l.twice[rowName{b.Rel.Table, key.ID()}] = l.decideKey(b, key, row, named[i]), true
	}
	return out, l.admit(ctx, b, len(keys))
}

// decideKey decides between the provider's and the subscriber's row with the same key. row holds that row on each node.
func (l *Backlog) decideKey(b *wal.Binding, key keyset.Key, row map[string]conflict.Rival, named naming) apply.Decision {
	keep := l.keeper(b.Rel.Table)
	rival := func(node string) conflict.Rival {
		return l.rival(row[node], keep, func(on string) (conflict.Rival, bool) { return row[on], row[on].Digest == row[node].Digest })
	}
	in, here := rival(l.provider), rival(l.node)
	switch {
	case in.Present && !here.Present: // deleted since the conflict, and that deletion was not meant for the provider's row
		return apply.Decision{Wins: true, Why: conflict.ByPolicy}
	case !in.Present, in.Digest == here.Digest,
		in.Dated() && in.Stamp.Author != l.provider && !in.Kept: // the provider's own row has already lost
		return apply.Decision{Why: conflict.ByPolicy}
	case row[keep].Present && !in.Kept && !here.Kept: // a third row replaces both
		return apply.Decision{Why: conflict.Chosen}
	}
	if named.oneThing {
		in.Referrer, here.Referrer = "", ""
	}
	return l.decideBetween(in, here, func() string {
		what := fmt.Sprintf("%s and %s have different rows of %s with %s", l.provider, l.node, b.Rel.Table, keyText(b.KeyColumns(), key))
		if named.doubt != "" {
			what += " that look like unrelated records (" + named.doubt + "; if equal keys always mean the same record, list the table in conflicts.merge)"
		}
		return what
	})
}

// rival adds to a row what its copies on other nodes show. on returns a node's copy, and false if it has none.
func (l *Backlog) rival(r conflict.Rival, keep string, on func(node string) (conflict.Rival, bool)) conflict.Rival {
	for _, p := range l.nodes {
		if same, has := on(p.Name); has {
			r.Kept, r.Referrer = r.Kept || p.Name == keep, cmp.Or(r.Referrer, same.Referrer)
		}
	}
	return r
}

// collision is two rows that compete for a unique value: first the incoming row, then the subscriber's.
type collision struct {
	b     *wal.Binding
	on    sides
	value *schema.UniqueValue
	keys  []keyset.Key
	// change is the write that collided with the subscriber's row.
	change keyset.Stamp
	// holders holds, for each node, the key of the row that has the value. rows holds both rows on each node.
	holders map[string]keyset.Key
	rows    map[string][]conflict.Rival
}

// The places of the rows in a collision.
const incomingRow, presentRow = 0, 1

func (c collision) holds(node string, row int) bool {
	return slices.Equal(c.holders[node], c.keys[row])
}

// findHolders looks for the row with the value on nodes where it is not known yet.
func (c collision) findHolders(ctx context.Context, nodes ...string) error {
	for _, node := range nodes {
		if t := c.on[node]; c.holders[node] == nil {
			row, err := c.value.Holder(ctx, t.on.Conn, t.on.authors, t.key)
			if err != nil {
				return t.on.wrap(err)
			}
			if row != nil {
				c.holders[node] = row.ID
			}
		}
	}
	return nil
}

// date finds out when a node's row was really written, unless it has the stamp of the change just read from the WAL.
func (c collision) date(ctx context.Context, node string, row int) error {
	if c.rows[node][row].Stamp == c.change {
		return nil
	}
	return c.on[node].date(ctx, c.keys[row:row+1], c.rows[node][row:row+1])
}

// Unique implements apply.Referee.
func (l *Backlog) Unique(ctx context.Context, b *wal.Binding, key keyset.Key, at int64, other *schema.OtherRow) (r apply.Decision, err error) {
	l.deciding.Lock()
	defer l.deciding.Unlock()
	c := collision{b: b, value: other.Value, change: keyset.Stamp{At: at, Author: l.provider}, keys: []keyset.Key{key, other.ID}}
	c.on, err = l.sides(ctx, b)
	if err != nil || c.on[l.provider] == nil {
		return r, err
	}
	c.holders = map[string]keyset.Key{}
	if err := c.findHolders(ctx, l.provider); err != nil || !c.holds(l.provider, incomingRow) {
		return r, err
	}
	referenced := len(c.on[l.node].guard.Incoming) > 0
	if referenced {
		if deferred, err := l.postpone(ctx, c, other); deferred || err != nil {
			return apply.Decision{Why: conflict.Deferred}, err
		}
	}
	maps.DeleteFunc(c.on, func(node string, t *partyTable) bool { // these nodes do not affect the decision
		return len(t.guard.Incoming) == 0 && !slices.Contains([]string{l.provider, l.node, l.keeper(b.Rel.Table), other.By.Author}, node)
	})
	if err := c.findHolders(ctx, slices.Collect(maps.Keys(c.on))...); err != nil || !c.holds(l.node, presentRow) {
		return r, err
	}
	c.rows, err = c.on.rivals(ctx, b.Rel.Names(), c.keys)
	if err != nil {
		return r, err
	}
	if author := other.By.Author; c.on[author] != nil && !c.holds(author, presentRow) {
		r.Wins = !c.rows[author][presentRow].Present // its origin has deleted it, or given it another value
	} else {
		r, err = l.decideValue(ctx, c)
		if err != nil {
			return r, err
		}
	}
	if r.Stop != nil && !referenced {
		if deferred, err := l.postpone(ctx, c, other); deferred || err != nil {
			return apply.Decision{Why: conflict.Deferred}, err
		}
	}
	// Do not delete a row that the provider has with another value. The comparison will give it the provider's version.
	r.Wins = r.Wins && (!c.rows[l.provider][presentRow].Present || slices.Equal(key, other.ID))
	for _, node := range []string{l.provider, other.By.Author} { // the row is deleted because these nodes lack it
		if t := c.on[node]; r.Wins && t != nil && !c.rows[node][presentRow].Present {
			if err := t.confirmMissing(ctx, other.ID); err != nil {
				return r, err
			}
		}
	}
	return r, l.admit(ctx, b, 1)
}

// postpone records the rows on the server for a later Review, if that is allowed and possible. The change is then skipped.
func (l *Backlog) postpone(ctx context.Context, c collision, other *schema.OtherRow) (bool, error) {
	d, distinct := apply.Marked(c.b, c.keys[incomingRow], l.provider, other, l.node)
	if !distinct || !Defers(l.Settlement, d.Table) {
		return false, nil
	}
	if err := l.admit(ctx, c.b, 1); err != nil {
		return false, err
	}
	return l.docket.Defer(ctx, l.node, d)
}

// decideValue decides a collision that still exists.
func (l *Backlog) decideValue(ctx context.Context, c collision) (apply.Decision, error) {
	homes := []string{l.provider, l.node}
	rivals := make([]conflict.Rival, len(homes))
	for i, home := range homes {
		if err := c.date(ctx, home, i); err != nil {
			return apply.Decision{}, err
		}
		rivals[i] = l.rival(c.rows[home][i], l.keeper(c.b.Rel.Table), func(on string) (conflict.Rival, bool) {
			if !c.holds(on, i) {
				return conflict.Rival{}, false
			}
			// Two rows that were given the same key differ only in their contents.
			return c.rows[on][i], !c.holds(on, 1-i) || c.rows[on][i].Digest == c.rows[home][i].Digest
		})
		rivals[i].Vanishes = !c.rows[homes[1-i]][i].Present
	}
	r := l.decideBetween(rivals[incomingRow], rivals[presentRow], func() string {
		return fmt.Sprintf("row %s of %s on %s and row %s on %s both have %s", keyText(c.b.KeyColumns(), c.keys[incomingRow]),
			c.b.Rel.Table, l.provider, keyText(c.b.KeyColumns(), c.keys[presentRow]), l.node, keyText(c.value.Columns, []string{c.value.Text}))
	})
	if r.Why == conflict.Chosen && r.Stop == nil { // else the comparison would let the later one win
		loser := incomingRow
		if r.Wins {
			loser = presentRow
		}
		l.contesting.Lock()
		defer l.contesting.Unlock()
		l.contest(c.b, c.keys[loser], "").NoteLostClash(keyset.LostClash{Write: rivals[loser].Write(), To: rivals[1-loser].Write()})
	}
	return r, nil
}

// decideBetween decides between the provider's row and the subscriber's. what describes them for the operator.
func (l *Backlog) decideBetween(in, here conflict.Rival, what func() string) apply.Decision {
	wins, why, ask := l.rules.Policy.Duel(in, here)
	if ask == "" {
		return apply.Decision{Wins: wins, Why: why}
	}
	loser, home := in, l.provider
	if wins {
		loser, home = here, l.node
	}
	reason, hint := because(ask, loser, home), KeepBoth
	if ask == conflict.AskSequence {
		reason, hint = cmp.Or(in.Shared, here.Shared).Error(), conflict.RenumberOn(l.provider)
	}
	if why != conflict.Chosen {
		hint += OrChoose(l.node, l.provider)
	}
	return apply.Decision{Stop: codes.New("duplicate_undecided").On(l.node).Remedy(hint).
		Errorf("%s, and %s", what(), reason)}
}

// KeepBoth tells an operator how to resolve a duplicate without losing either row.
const KeepBoth = "to keep both, give one of the rows another value on the node that wrote it"

// OrChoose returns the second half of a remedy: how to choose the rows of one node instead. The links in both
// directions meet the same duplicate, so it does not depend on the order of the nodes.
func OrChoose(one, other string) string {
	return fmt.Sprintf("; or choose whether to keep the rows of %s or of %s, such as: healer link heal --keep %[1]s --dry-run",
		min(one, other), max(one, other))
}

// because explains why an operator is asked. home is the node whose row would lose.
func because(ask conflict.Question, loser conflict.Rival, home string) string {
	switch ask {
	case conflict.AskPolicy:
		return "recovery.conflicts is set to stop"
	case conflict.AskReferenced:
		return fmt.Sprintf("rows of %s reference the row from %s, which would be deleted", loser.Referrer, home)
	default:
		return "nothing shows which row was written later"
	}
}

// shownBytes is how many bytes of a value are shown in a message.
const shownBytes = 256

// keyText spells values as PostgreSQL's own messages do.
func keyText(columns, values []string) string {
	text := strings.Join(values, ", ")
	if len(text) > shownBytes {
		text = text[:shownBytes] + "..."
	}
	return "(" + strings.Join(columns, ", ") + ")=(" + strings.ToValidUTF8(text, "") + ")"
}
