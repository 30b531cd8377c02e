package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/rescue/internal/db"
	"healer/rescue/internal/decide"
	"healer/rescue/internal/touch"
	"healer/topology"
)

// repair repairs one confirmed difference. A version that has changed meanwhile is not
// overwritten: the next round compares the row again.
func (v *Verifier) repair(ctx context.Context, s *Suspect) error {
	if s.Table.Whole {
		return v.repairBag(ctx, s)
	}
	d := v.decide(s, s.Versions)
	if s.ruling == nil {
		s.ruling = &d
	}
	var values [][]byte
	if d.Winner >= 0 {
		var err error
		values, err = s.Table.On[d.Winner].Row(ctx, s.Table.Columns, s.Key, s.Versions[d.Winner].Xmin)
		if values == nil || err != nil {
			return err
		}
	}
	for _, i := range d.Losers {
		done, err := s.Table.On[i].Write(ctx, s, s.Versions[i], d, values)
		if other, refused := s.Table.On[i].Refusal(ctx, err); refused != nil {
			if v.contest(s, i, d, other, err) {
				s.repairs-- // this attempt does not count: the decision has changed
				return nil
			}
			s.problem, s.blockedBy = refused, other
			continue
		}
		if err != nil {
			return err
		}
		if done {
			v.conflicts.Add(s.conflict(i, d))
		}
	}
	return nil
}

// decide says which of the versions of a row wins.
func (v *Verifier) decide(s *Suspect, versions []decide.Version) decide.Verdict {
	if v.Policy.Source != "" {
		return decide.BySource(versions, slices.Index(s.Table.Names, v.Policy.Source), v.Policy.Source)
	}
	return v.Policy.Conflicts.Decide(v.Situation(s, versions))
}

// errContested is why a row that several nodes have written is not repaired.
var errContested = errors.New("several nodes have written it: choose by --source or --conflicts which version stays")

// contested reports whether different nodes wrote the versions of the row, as far as
// their authors are known.
func (s *Suspect) contested() bool {
	first := slices.IndexFunc(s.Versions, func(v decide.Version) bool { return v.Present })
	return slices.ContainsFunc(s.Versions, func(v decide.Version) bool {
		return v.Present && (v.Stamp.Author != s.Versions[first].Stamp.Author || v.Stamp.Author == "") &&
			v.Digest != s.Versions[first].Digest
	})
}

// Situation is what is known of a row that has these versions.
func (v *Verifier) Situation(s *Suspect, versions []decide.Version) decide.Situation {
	return decide.Situation{
		Versions: versions, Names: s.Table.Names, Seen: s.Seen, Touch: v.touchOf(s, versions),
		Lost: v.Touched.Origins, Sources: v.sources(s),
	}
}

// sources returns the survivors that had the gap before the others, as the logs have
// shown or, without a log, as the caller knows.
func (v *Verifier) sources(s *Suspect) []string {
	out := slices.Clip(s.Touch.Holders)
	for _, d := range v.deletions {
		if d.Of == "" && !d.Whoever {
			out = append(out, d.Holder)
		}
	}
	return out
}

// touchOf returns what is known of a row's changes. Without a log, a row that the node
// with the missing transactions lacks counts as deleted by one of them.
func (v *Verifier) touchOf(s *Suspect, versions []decide.Version) *touch.Row {
	var tombstone *touch.Stamp
	for _, d := range v.deletions {
		i := slices.Index(s.Table.Names, d.Holder)
		others := d.Of != "" && slices.ContainsFunc(versions, func(v decide.Version) bool { return v.Present && v.Stamp.Author != d.Of })
		has := func(name string) bool {
			i := slices.Index(s.Table.Names, name)
			return i < 0 || versions[i].Present
		}
		if i < 0 || versions[i].Present || others || slices.ContainsFunc(d.All, has) {
			continue
		}
		by := touch.Stamp{At: touch.Micros(d.At), Author: d.Author}
		if d.At.IsZero() {
			last := latest(versions)
			if _, among := slices.BinarySearchFunc(d.Times, last.Time(), time.Time.Compare); len(d.Times) > 0 && !among {
				continue
			}
			by.At = last.At + 1
		}
		if tombstone == nil || by.After(*tombstone) {
			tombstone = &by
		}
	}
	if tombstone == nil {
		return s.Touch
	}
	t := *s.Touch
	t.Tombstone = tombstone
	return &t
}

// latest is the last write of the versions that exist.
func latest(versions []decide.Version) touch.Stamp {
	last := touch.Stamp{At: touch.Unknown}
	for _, v := range versions {
		if v.Present && v.Stamp.After(last) {
			last = v.Stamp
		}
	}
	return last
}

// The conflicts that a comparison finds. The node is the one that lacked the winning
// write.
const (
	// FoundDiffering: the node has another version of the row.
	FoundDiffering topology.ConflictKind = "row_differs"
	// FoundMissing: the node has no such row, or too few copies of it.
	FoundMissing topology.ConflictKind = "row_missing"
	// FoundDeleted: the node has a row that was deleted, or too many copies.
	FoundDeleted topology.ConflictKind = "row_deleted"
)

// conflict describes a repair for the report.
func (s *Suspect) conflict(i int, d decide.Verdict) topology.RowConflict {
	old := s.Versions[i]
	c := topology.RowConflict{
		Kind: FoundDiffering, Table: s.Table.Name.String(), Key: db.NamedKey(s.Table.On[i].Key, s.Key, s.Table.Whole), Node: s.Table.Names[i],
		Remote: topology.RowWrite{Node: d.By.Author, At: d.By.Time()}, Action: topology.ActionApplied,
	}
	if old.Present {
		c.Local = &topology.RowWrite{Node: old.Stamp.Author, At: old.Stamp.Time()}
	}
	switch {
	case d.Winner < 0:
		c.Kind, c.Action = FoundDeleted, topology.ActionDeleted
	case !old.Present:
		c.Kind, c.Action = FoundMissing, topology.ActionAdded
	}
	return c
}

// reportStuck reports a row that stays different, for each survivor without the version
// that would have won.
func (v *Verifier) reportStuck(s *Suspect) {
	var left []topology.RowConflict
	if s.Table.Whole {
		target, winner := v.copiesWanted(s)
		for i, have := range s.Versions {
			if copiesIn(have) != target {
				left = append(left, s.copiesConflict(i, target, winner))
			}
		}
	} else {
		d := v.decide(s, s.Versions)
		for _, i := range d.Losers {
			left = append(left, s.conflict(i, d))
		}
	}
	for _, c := range left {
		c.Action = topology.ActionStopped
		var pg *pgconn.PgError
		if errors.As(s.problem, &pg) {
			c.Constraint = pg.ConstraintName
		}
		if s.blockedBy != nil {
			c.OtherKey = s.blockedBy.Key
			c.Local = &topology.RowWrite{Node: s.blockedBy.By.Author, At: s.blockedBy.By.Time()}
		}
		v.conflicts.Add(c)
	}
}

// Row reads the winning row in full; nil if it has changed since.
func (r *Replica) Row(ctx context.Context, columns []string, key touch.Key, xmin string) ([][]byte, error) {
	quoted := make([]string, len(columns))
	for i, c := range columns {
		quoted[i] = "t." + db.QuoteIdent(c)
	}
	where, params := db.OneVersion(r.Key, key, xmin, nil)
	got, err := db.Query(ctx, r.Conn, "SELECT "+strings.Join(quoted, ", ")+" FROM "+r.Tab.Only()+" AS t WHERE "+where, params...)
	if err != nil {
		return nil, r.Wrap(err)
	}
	if len(got) == 0 {
		return nil, nil
	}
	return got[0], nil
}

// Write repairs the row on one replica in one transaction, with the winner's author and
// time. It reports whether the version that was compared was still there.
func (r *Replica) Write(ctx context.Context, s *Suspect, old decide.Version, d decide.Verdict, values [][]byte) (bool, error) {
	if err := r.UseOrigin(ctx, s.Table.author(d).Author); err != nil {
		return false, err
	}
	sql, params := r.edit(s, old, d, values)
	if sql == "" {
		return false, nil
	}
	return r.WriteAt(ctx, d.By, sql, params)
}

// edit renders the statement that replaces a replica's version with the winner's; empty
// if no column can be written.
func (r *Replica) edit(s *Suspect, old decide.Version, d decide.Verdict, values [][]byte) (string, [][]byte) {
	switch {
	case d.Winner < 0:
		where, params := db.OneVersion(r.Key, s.Key, old.Xmin, nil)
		return "DELETE FROM " + r.Tab.Only() + " AS t WHERE " + where, params
	case old.Present:
		return r.replace(s, old, values)
	default:
		return r.add(s, values)
	}
}

// WriteAt runs one statement in a transaction of the session's repair origin, with the
// time of the write that won. It reports whether that changed a row.
func (r *Replica) WriteAt(ctx context.Context, by touch.Stamp, sql string, params [][]byte) (bool, error) {
	// One Sync makes both statements one transaction. An origin's transaction needs a
	// position, but nobody uses this one.
	batch := &pgconn.Batch{}
	batch.ExecParams(`SELECT pg_catalog.pg_replication_origin_xact_setup('0/1', $1)`,
		[][]byte{[]byte(db.Timestamp(max(by.At, 1)))}, nil, nil, nil)
	batch.ExecParams(sql, params, nil, nil, nil)
	got, err := r.Conn.ExecBatch(ctx, batch).ReadAll()
	if err != nil {
		return false, r.Wrap(fmt.Errorf("repair table %s: %w", r.Tab.Name, err))
	}
	return got[len(got)-1].CommandTag.RowsAffected() > 0, nil
}

// replace overwrites the replica's version of the row.
func (r *Replica) replace(s *Suspect, old decide.Version, values [][]byte) (string, [][]byte) {
	var sets []string
	var params [][]byte
	for i, name := range s.Table.Columns {
		if c, _ := r.Tab.Column(name); c.Always || r.hasKey(s.Key, name, values[i]) {
			continue
		}
		params = append(params, values[i])
		sets = append(sets, db.QuoteIdent(name)+" = $"+strconv.Itoa(len(params)))
	}
	if len(sets) == 0 {
		return "", nil
	}
	where, params := db.OneVersion(r.Key, s.Key, old.Xmin, params)
	return "UPDATE " + r.Tab.Only() + " AS t SET " + strings.Join(sets, ", ") + " WHERE " + where, params
}

// add inserts the row on a replica that lacks it, unless it has one by now.
func (r *Replica) add(s *Suspect, values [][]byte) (string, [][]byte) {
	names := make([]string, len(s.Table.Columns))
	places := make([]string, len(names))
	for i, name := range s.Table.Columns {
		names[i] = db.QuoteIdent(name)
		places[i] = "$" + strconv.Itoa(i+1)
	}
	return "INSERT INTO " + r.Tab.SQL() + " AS t (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE VALUES (" +
		strings.Join(places, ", ") + ")" + db.UnlessPresent(r.Key), values
}

// hasKey reports whether a column belongs to the key and has exactly the key's value. An
// equal value may have another text, such as 1.00 and 1.
func (r *Replica) hasKey(key touch.Key, name string, value []byte) bool {
	i := slices.IndexFunc(r.Key, func(k db.KeyColumn) bool { return k.Name == name })
	return i >= 0 && key[i] == string(value)
}
