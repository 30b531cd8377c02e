package bykey

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// This file handles tables whose conflicts are resolved by column. An apply worker stores whole rows, so a change to one
// column may be lost even though all nodes are equal. Equal rows are therefore examined too, unless the caller knows that
// their writes did not conflict.

// mostDoubts is the number of rounds of comparison after which a row counts as equal if it was equal in each of them, but changed
// too often to be examined.
const mostDoubts = 4

// mergesColumns reports whether the table is in conflicts.by_column on all replicas, has the same column types on all of them,
// and the policy lets the WAL decide.
func (v *Verifier) mergesColumns(t *Compared) bool {
	if p := v.Policy; t.Whole || len(t.On) == 0 || p.Source != "" || p.Contested || p.Replaced != nil {
		return false
	}
	return !slices.ContainsFunc(t.On, func(r *Replica) bool {
		return r.Apart || !slices.Contains(r.byColumn, t.Name) || r.conversion(t.Columns) != t.On[0].conversion(t.Columns)
	})
}

// MergesColumns reports whether the table's conflicts are resolved by column.
func (t *Compared) MergesColumns() bool { return t.byColumn }

func (t *Compared) doubtsEqual() bool { return t.byColumn || t.doubtsSums }

// doubt flags the row to be examined even if it is equal on all nodes.
func (s *Suspect) doubt() {
	if s.Table.doubtsEqual() {
		s.doubts = mostDoubts
	}
}

// spendDoubt counts a round in which the row was equal.
func (s *Suspect) spendDoubt() {
	if s.doubts > 0 && conflict.Equal(s.Versions) {
		s.doubts--
	}
}

// doubted reports whether a row that is equal may have lost the change of a column.
func (s *Suspect) doubted() bool { return s.doubts > 0 && s.Versions[0].Digest != s.mergedAs }

// doubtsTouched reports whether the touched rows of a table are examined even if they are equal. That is useless while a node
// that wrote them is lost, because only its WAL shows which columns it changed.
func (v *Verifier) doubtsTouched(t *Compared) bool {
	for author := range v.Touched.Origins {
		if !slices.Contains(t.Names, author) {
			return false
		}
	}
	return t.byColumn
}

// awaitLogs holds rows back for one more round of comparison if some node's WAL could not be read. Without that WAL the last
// version would win, and any column change that it overwrote would stay lost unless the row were examined again.
func (t *Compared) awaitLogs(all []*Suspect) []*Suspect {
	if !t.byColumn || !slices.ContainsFunc(t.On, func(r *Replica) bool { return r.history.Problem() != nil }) {
		return all
	}
	return slices.DeleteFunc(all, func(s *Suspect) bool { return s.barriers == s.barriersNeeded() })
}

// merging is a row with the contents of its versions, and the result of merging them.
type merging struct {
	*Suspect
	columns conflict.Columns
	merged  conflict.Merged
}

// mergeColumns merges the examined rows by column. It returns the rows that have not changed meanwhile, and the decisions for
// those that get a merged version, which may exist on no node yet.
func (v *Verifier) mergeColumns(ctx context.Context, t *Compared, all []*Suspect) (read []*Suspect, decisions map[*Suspect]*Decision, err error) {
	if !t.byColumn {
		return all, nil, nil
	}
	decisions = map[*Suspect]*Decision{}
	for some := range slices.Chunk(all, bulkRows) {
		rows, err := t.readColumns(ctx, some)
		if err != nil {
			return nil, nil, err
		}
		var merges []*merging
		for _, m := range rows {
			var due bool
			m.merged, due = v.Policy.Conflicts.MergeColumns(v.Situation(m.Suspect), m.columns)
			if due && !m.closed {
				merges = append(merges, m)
			} else {
				m.doubts = 0
				if !m.closed && m.agreed() {
					m.closeEqual()
				}
			}
			read = append(read, m.Suspect)
		}
		if err := v.tryMerges(ctx, t, merges); err != nil {
			return nil, nil, err
		}
		for _, m := range merges {
			m.doubt() // a client may be writing over a version that lacks a change
			decisions[m.Suspect], m.mergedAs = m.decision(), schema.Digest(m.merged.Values)
		}
	}
	return read, decisions, nil
}

// readColumns reads the contents of the rows' versions. It leaves out rows that have changed.
func (t *Compared) readColumns(ctx context.Context, all []*Suspect) ([]*merging, error) {
	altered, rows := make([]int64, len(t.Columns)), make([]*merging, len(all))
	for i, s := range all {
		rows[i] = &merging{Suspect: s, columns: conflict.Columns{Names: t.Columns, Altered: altered, Values: make([][][]byte, len(t.On))}}
	}
	for at, r := range t.On {
		for i, name := range t.Columns {
			c, _ := r.Tab.Column(name)
			altered[i] = max(altered[i], c.Altered)
		}
		err := r.rows(ctx, t.Columns, at, all, func(i int, values [][]byte) error {
			rows[i].columns.Values[at] = values
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(rows, (*merging).changed), nil
}

func (m *merging) changed() bool {
	for at, values := range m.columns.Values {
		if m.Versions[at].Present && values == nil {
			return true
		}
	}
	return false
}

// decision returns the decision to write the merged row.
func (m *merging) decision() *Decision {
	return &Decision{
		Suspect: m.Suspect, Verdict: m.merged.Verdict, follows: m.merged.Reason == conflict.ByColumn,
		given: &gate.Saved{Columns: m.Table.Columns, Values: m.merged.Values},
	}
}

// tryMerges tests each merged row on the nodes, and falls back to the last version if any node rejects it. All nodes are
// tested before any is written, because once one node had the merged row, that would be the last version.
func (v *Verifier) tryMerges(ctx context.Context, t *Compared, all []*merging) error {
	if v.Policy.ReportOnly || len(all) == 0 {
		return nil
	}
	if err := v.admit(ctx, gate.Intent{Table: t.Name, Nodes: t.Names}); err != nil {
		return err
	}
	if err := t.openGuards(ctx); err != nil {
		return err
	}
	var edits []edit
	for _, m := range all {
		for _, at := range m.merged.Losers {
			edits = append(edits, m.decision().edit(at, m.merged.Values))
		}
	}
	edits, err := t.withEffects(ctx, edits)
	if err != nil {
		return err
	}
	refused := map[*Suspect]bool{}
	for at, r := range t.On {
		if err := r.rehearse(ctx, onReplica(edits, at), refused); err != nil {
			return r.repairFailed(err)
		}
	}
	for _, m := range all {
		if refused[m.Suspect] {
			m.merged = m.merged.Refused(v.Situation(m.Suspect), m.columns)
		}
	}
	return nil
}

// rehearse runs each edit with its foreign key checks, rolls it back, and records the rejected rows in refused.
func (r *Replica) rehearse(ctx context.Context, edits []edit, refused map[*Suspect]bool) error {
	var statements []db.Statement
	all := make([]transaction, len(edits))
	for i := range edits {
		all[i] = r.transaction(edits[i : i+1])
		statements = append(append(append(statements, db.Statement{SQL: "BEGIN"}), all[i].statements...), db.Statement{SQL: "ROLLBACK"})
	}
	answers := db.Ask(ctx, r.Conn, statements...)
	for _, tx := range all {
		own := answers[:len(tx.statements)+2]
		answers = answers[len(own):]
		failed := slices.IndexFunc(own, func(a db.Answer) bool { return a.Err != nil })
		if failed < 0 {
			continue
		}
		err := own[failed].Err
		if check := failed - 2; check >= 0 && check < len(tx.checks) {
			err = tx.checks[check].Explain(err)
		}
		// A data exception comes from a generated column, or from a value that its type no longer has.
		if pg, is := errors.AsType[*pgconn.PgError](err); !is || !db.RefusedBy(pg.Code) && !strings.HasPrefix(pg.Code, "22") {
			return err
		}
		refused[tx.edits[0].Suspect] = true
	}
	return nil
}
