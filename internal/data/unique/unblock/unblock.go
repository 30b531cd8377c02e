package unblock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Blocked is a survivor whose apply worker fails, and the transaction at which it fails.
type Blocked struct {
	// Node is the survivor, Provider the node that the worker reads from.
	Node, Provider string
	// Next streams the transactions that Node has to apply next; see OpenNext.
	Next *wal.Stream
	// Waits reports whether Node has applied nothing since Next was opened. If so, a row that was read before the call cannot
	// come from those transactions, and still blocks them.
	Waits func(ctx context.Context) (bool, error)
}

// Unblock removes outdated rows that prevent a survivor from applying a provider's next transaction. Free finds such rows by
// the keys of a gap. Unblock finds them from the failing transaction itself, and so also finds rows from earlier gaps whose
// keys are no longer known.
//
// A row with the same key as one that the transaction inserts is removed in three cases:
//   - The provider had that same version, and has deleted it since.
//   - The provider wrote that version later, so it will arrive again.
//   - The version is a later change to the inserted row, and the provider has it or an even later one.
//
// This loses nothing: the transaction brings the row, and the provider has the later version.
//
// A row with a unique value that the transaction gives to another row is removed if the provider had that same version and no
// longer has it. If a comparison would write another version there, the row is replaced with that instead.
//
// Rows that were written concurrently are kept, because neither node had the other's version. So are rows that conflict in an
// expression index or partial index, which Unblock does not evaluate. It returns the keys of the removed rows, even with an
// error. The caller must compare them, because only a comparison restores a removed row that was the last version.
func Unblock(ctx context.Context, peers []bykey.Peer, blocked Blocked, lost string, conflicts conflict.Resolution) (off *keyset.Touched, err error) {
	off = keyset.New()
	v, err := bykey.Join(ctx, peers, keyset.New(), bykey.Policy{Conflicts: conflicts})
	if err != nil {
		return off, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	u := unblocking{Verifier: v, blocked: blocked, lost: lost, removed: off, node: v.Named(blocked.Node), provider: v.Named(blocked.Provider)}
	if u.node == nil || u.provider == nil {
		return off, nil // one of them is not a survivor
	}
	tx, err := (&incomingReader{stream: blocked.Next, to: u.node}).next(ctx)
	if err != nil || tx == nil {
		return off, err
	}
	for _, t := range tx.tables {
		if err := u.table(ctx, t, keyset.Stamp{At: tx.at, Author: blocked.Provider}); err != nil {
			return off, err
		}
	}
	return off, nil
}

// unblocking is the state of one call of Unblock, which removes the rows that keep a survivor from applying a transaction.
type unblocking struct {
	*bykey.Verifier
	blocked        Blocked
	node, provider *bykey.Survivor
	lost           string
	removed        *keyset.Touched
}

// blockedTable is a table on the survivors, with the failing transaction's changes to it.
type blockedTable struct {
	*bykey.Compared
	in *incomingTable
	by keyset.Stamp
	// at and from are the indexes of the blocked survivor and of the provider among the table's replicas.
	at, from int
}

// table runs Unblock for one table of the failing transaction, whose stamp is by.
func (u *unblocking) table(ctx context.Context, in *incomingTable, by keyset.Stamp) error {
	t, err := u.Open(ctx, in.b.Rel.Table, in.b.KeyColumns())
	if err != nil {
		return err
	}
	// Columns that the column list excludes differ between the nodes.
	t.Columns = slices.DeleteFunc(t.Columns, func(name string) bool {
		return !slices.ContainsFunc(in.b.Rel.Columns, func(c wal.RelColumn) bool { return c.Name == name })
	})
	x := &blockedTable{
		Compared: t, in: in, by: by,
		at: slices.Index(t.Names, u.blocked.Node), from: slices.Index(t.Names, u.blocked.Provider),
	}
	if x.at < 0 || x.from < 0 {
		return nil
	}
	for keys := range slices.Chunk(in.created, u.Policy.Batch) {
		if err := u.removeRows(ctx, x, keys, u.decideKey); err != nil {
			return err
		}
	}
	for takes := range slices.Chunk(in.uniqueChanges, u.Policy.Batch) {
		keys, err := holders(ctx, t.On[x.at], in, takes)
		if err != nil {
			return err
		}
		if err := u.removeRows(ctx, x, keys, u.decideUnique); err != nil {
			return err
		}
	}
	return nil
}

// decideFunc decides whether and how a row on the blocked survivor is removed or replaced. had is set if the provider has had
// this version.
type decideFunc func(x *blockedTable, s *bykey.Suspect, had bool) (*bykey.Decision, bool)

// removeRows removes or replaces those of the rows on the blocked survivor for which rule returns true.
func (u *unblocking) removeRows(ctx context.Context, x *blockedTable, keys []keyset.Key, rule decideFunc) error {
	found, had, err := u.readBlocking(ctx, x, keys)
	if err != nil {
		return err
	}
	var off []*bykey.Decision
	for _, s := range found {
		if m, yes := rule(x, s, had[s.Dated[x.at].Write()]); yes {
			off = append(off, m)
		}
	}
	err = remove(ctx, u.Verifier, x.Compared, x.at, off)
	for _, m := range off {
		if tookOut(m) {
			u.removed.AddTo(x.in.b.Note(u.removed), []byte(m.Key.Encode()), "")
		}
	}
	return err
}

// readBlocking reads those of the rows that the blocked survivor has, and finds out which of their writes the provider has
// had. It returns nothing if the survivor has applied the transaction meanwhile, because the rows may then come from it.
func (u *unblocking) readBlocking(ctx context.Context, x *blockedTable, keys []keyset.Key) (found []*bykey.Suspect, had map[keyset.Stamp]bool, err error) {
	for _, key := range keys {
		found = append(found, &bykey.Suspect{Table: x.Compared, Key: key, Touch: &keyset.Row{Holders: []string{u.blocked.Provider}}})
	}
	if err := u.Read(ctx, found); err != nil {
		return nil, nil, err
	}
	found, err = u.examine(ctx, x, slices.DeleteFunc(found, func(s *bykey.Suspect) bool { return !s.Versions[x.at].Present }))
	if err != nil || len(found) == 0 {
		return nil, nil, err
	}
	if waits, err := u.blocked.Waits(ctx); err != nil || !waits {
		return nil, nil, err
	}
	had, err = u.had(ctx, found, x.at)
	return found, had, err
}

// examine finds out when the rows were written, and returns those that have not changed meanwhile. It also reads the WAL if
// the provider has the survivor's version, or if that is a later write by another node. Only the WAL shows whether the two
// nodes mean the same row.
func (u *unblocking) examine(ctx context.Context, x *blockedTable, all []*bykey.Suspect) ([]*bykey.Suspect, error) {
	all, err := u.Examine(ctx, x.Compared, all)
	if err != nil {
		return nil, err
	}
	shared := slices.DeleteFunc(slices.Clone(all), func(s *bykey.Suspect) bool {
		has := s.Dated[x.at].Write()
		if x.by.After(has) {
			return s.Dated[x.from].Write() != has
		}
		return has.Author == x.by.Author
	})
	if err := u.ExamineFully(ctx, x.Compared, shared); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(s *bykey.Suspect) bool { return s.Dated == nil }), nil
}

// decideKey is the decideFunc for a row with the same key as one that the provider inserts.
func (u *unblocking) decideKey(x *blockedTable, s *bykey.Suspect, had bool) (*bykey.Decision, bool) {
	m := conflict.BlockedInsert{
		Node: u.blocked.Node, Provider: u.blocked.Provider, Insert: x.by,
		Local: s.Dated[x.at], Remote: s.Dated[x.from], Had: had,
	}
	for i, name := range x.Names {
		if i != x.at && i != x.from {
			m.Others = append(m.Others, name)
		}
		m.Contested = m.Contested || s.Dated[i].Present && s.Dated[i].Stamp.Author == u.lost && s.Dated[i].Stamp.After(x.by)
	}
	as, yes := u.Policy.Conflicts.YieldsToInsert(m, u.lost)
	return &bykey.Decision{Suspect: s, Verdict: conflict.Verdict{Winner: -1, By: as}, Returns: true}, yes
}

// decideUnique is the decideFunc for a row with a unique value that the provider gives to another row.
func (u *unblocking) decideUnique(x *blockedTable, s *bykey.Suspect, had bool) (*bykey.Decision, bool) {
	if !had {
		return nil, false
	}
	of := evidence(u.Verifier, s, x.at)
	d, yes := u.Policy.Conflicts.YieldsToUnique(of, u.blocked.Node, u.blocked.Provider, u.lost)
	if yes && d.Winner >= 0 {
		d.Winner = slices.Index(x.Names, of.Names[d.Winner])
	}
	return &bykey.Decision{Suspect: s, Verdict: d}, yes
}

// holders returns the keys of rows that have the unique values which the changes give to
// other rows.
func holders(ctx context.Context, r *bykey.Replica, in *incomingTable, takes []uniqueChange) (out []keyset.Key, err error) {
	names := make([]string, len(r.Key))
	for i, k := range r.Key {
		names[i] = "t." + schema.QuoteIdent(k.Name)
	}
	seen := map[string]bool{}
	for at, index := range in.uniques {
		getting := slices.DeleteFunc(slices.Clone(takes), func(t uniqueChange) bool { return t.values[at] == nil })
		if len(getting) == 0 {
			continue
		}
		values := make([]keyset.Key, len(getting))
		for i, t := range getting {
			values[i] = t.values[at]
		}
		got, err := db.Query(ctx, r.Conn, "SELECT k.i, "+strings.Join(names, ", ")+" FROM "+schema.JoinKeys(r.Tab, index.columns), schema.KeyArrays(values)...)
		if err != nil {
			return nil, r.Wrap(fmt.Errorf("table %s: %w", r.Tab.Name, err))
		}
		for _, row := range got {
			i, err := strconv.Atoi(string(row[0]))
			if err != nil {
				return nil, r.Wrap(err)
			}
			key := make(keyset.Key, len(r.Key))
			for c := range key {
				key[c] = string(row[c+1])
			}
			if id := key.Encode(); !seen[id] && in.collides(getting[i-1], key) {
				seen[id] = true
				out = append(out, key)
			}
		}
	}
	return out, nil
}

// had returns those writes of the blocked survivor's versions that the provider has committed or applied, looking at its
// newest 500,000 transactions.
func (u *unblocking) had(ctx context.Context, all []*bykey.Suspect, at int) (map[keyset.Stamp]bool, error) {
	var times []string
	for _, s := range all {
		if v := s.Dated[at]; v.Dated() {
			times = append(times, db.Timestamp(v.Stamp.At))
		}
	}
	out := map[keyset.Stamp]bool{}
	if len(times) == 0 {
		return out, nil
	}
	got, err := db.WritesAt(ctx, u.provider.Conn, times, 500_000)
	if err != nil {
		return nil, u.provider.Wrap(err)
	}
	for _, r := range got {
		s, err := u.provider.Stamp(r[0], r[1])
		if err != nil {
			return nil, u.provider.Wrap(err)
		}
		out[s] = true
	}
	return out, nil
}

// Taken returns a Touched that records the rows as removed from a survivor to unblock an apply worker, for bykey.Verify.
func Taken(node string, rows bykey.RowSet) *keyset.Touched {
	t := keyset.New()
	t.Take(node, rows.Table, rows.KeyColumns, rows.Keys)
	return t
}
