package bykey

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// edit is the statement that repairs one row on one replica. values holds the winner's values for the compared columns.
type edit struct {
	*Decision
	loser          int
	by             keyset.Stamp
	sql            string
	params, values [][]byte
	// effect describes what the statement does to foreign key columns, if the table has any.
	effect integrity.Write
	// step is the edit's place in the order in which several tables are written: deletions first, children before parents, and
	// then the other writes, parents first; see Verifier.write.
	step int
}

func (e edit) replica() *Replica { return e.Table.On[e.loser] }

func effects(edits []edit) []integrity.Write {
	out := make([]integrity.Write, len(edits))
	for i, e := range edits {
		out[i] = e.effect
	}
	return out
}

// edit builds the statement that replaces a replica's version with the winner's. Its sql is empty if no column can be written.
func (m *Decision) edit(at int, values [][]byte) edit {
	e := edit{Decision: m, loser: at, by: m.author(), values: values}
	switch r, old := m.Table.On[at], m.Versions[at]; {
	case m.Table.Whole:
		e.by, e.sql, e.params = m.authorOn(at), r.setCopies(old.Copies(), m.copies()), m.Key.Values()
	case m.Winner < 0:
		e.sql, e.params = r.delete(m.Key, old)
	case old.Present:
		e.sql, e.params = r.replace(m, old, values)
	case m.given != nil: // including the columns that are not compared
		columns := slices.DeleteFunc(r.Tab.Stored(), func(c string) bool { return !slices.Contains(m.given.Columns, c) })
		e.sql, e.params = r.add(columns), m.given.ValuesOf(columns)
	default:
		e.sql, e.params = r.add(m.Table.Columns), values
	}
	return e
}

// author returns the origin and commit time with which a repair is written. If the row's origin is unknown, the node that has
// the row is used.
func (m *Decision) author() keyset.Stamp {
	if m.By.Author == "" {
		return keyset.Stamp{At: m.By.At, Author: m.Table.Names[max(m.Winner, 0)]}
	}
	return m.By
}

// originAt returns the arguments of pg_replication_origin_xact_setup for a repair: the origin LSN and the commit time.
func originAt(by keyset.Stamp, follows bool) [][]byte {
	position := db.RepairDecides
	if follows {
		position = db.RepairFollows
	}
	return [][]byte{[]byte(position.String()), []byte(db.Timestamp(max(by.At, 1)))}
}

// stamped starts a batch whose transaction gets the commit time of the write by.
func stamped(by keyset.Stamp) *pgconn.Batch {
	batch := &pgconn.Batch{}
	batch.ExecParams(`SELECT pg_catalog.pg_replication_origin_xact_setup($1, $2)`, originAt(by, false), nil, nil, nil)
	return batch
}

// writeAt runs one statement and its checks in a transaction with the origin and commit time of the winning write.
func (r *Replica) writeAt(ctx context.Context, by keyset.Stamp, sql string, params [][]byte, checks ...integrity.Check) error {
	if err := r.useOrigin(ctx, by.Author); err != nil {
		return err
	}
	batch := stamped(by) // one Sync makes all statements one transaction
	batch.ExecParams(sql, params, nil, nil, nil)
	for _, c := range checks {
		assertion := c.Assertion()
		batch.ExecParams(assertion.SQL, assertion.Params, nil, nil, nil)
	}
	err := r.Conn.ExecBatch(ctx, batch).Close()
	if err != nil && len(checks) > 0 {
		err = checks[0].Explain(err) // which check failed shows later, when the rows are written one by one
	}
	if err != nil {
		return r.repairFailed(err)
	}
	return nil
}

func (r *Replica) repairFailed(err error) error {
	return r.Wrap(fmt.Errorf("cannot repair table %s: %w", r.Tab.Name, err))
}

func (r *Replica) delete(key keyset.Key, old conflict.Version) (string, [][]byte) {
	where, params := schema.OneVersion(r.Key, key, old.Xmin, nil)
	return "DELETE FROM " + r.Tab.Only() + " AS t WHERE " + where, params
}

// replace returns the UPDATE that overwrites the replica's version of the row. It sets the key too, because equal values may
// have different texts, such as 1.00 and 1.
func (r *Replica) replace(m *Decision, old conflict.Version, values [][]byte) (string, [][]byte) {
	var sets []string
	var params [][]byte
	for i, name := range m.Table.Columns {
		if c, _ := r.Tab.Column(name); c.GeneratedAlways || m.keeps(name) {
			continue
		}
		params = append(params, values[i])
		sets = append(sets, schema.QuoteIdent(name)+" = $"+strconv.Itoa(len(params)))
	}
	if len(sets) == 0 {
		return "", nil
	}
	where, params := schema.OneVersion(r.Key, m.Key, old.Xmin, params)
	return "UPDATE " + r.Tab.Only() + " AS t SET " + strings.Join(sets, ", ") + " WHERE " + where, params
}

// add returns the INSERT for a replica that lacks the row. It does nothing if the row has appeared meanwhile.
func (r *Replica) add(columns []string) string {
	return r.insert(columns) + schema.UnlessPresent(r.Key)
}

func (r *Replica) insert(columns []string) string {
	names, places := make([]string, len(columns)), make([]string, len(columns))
	for i, name := range columns {
		names[i], places[i] = schema.QuoteIdent(name), "$"+strconv.Itoa(i+1)
	}
	return "INSERT INTO " + r.Tab.SQL() + " AS t (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE VALUES (" +
		strings.Join(places, ", ") + ")"
}
