package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
	"healer/postgres"
)

// inquiry is the search for the meaning of one column.
type inquiry struct {
	meaning
	ddl.Change
	author, follower *pgconn.PgConn
	// there is the table on the author, old the follower's column, and at the time of the change.
	there *schema.Table
	old   *catalog.Object
	at    int64
}

// meaningOf returns nil if the rows cannot be found by a key.
func (r *Run) meaningOf(ctx context.Context, node string, c ddl.Change, old *catalog.Object) (_ *meaning, err error) {
	q := &inquiry{Change: c, old: old}
	if q.author, err = r.reader(ctx, r.Work.Author); err != nil {
		return nil, err
	}
	defer postgres.Hangup(q.author)
	if q.follower, err = r.reader(ctx, node); err != nil {
		return nil, err
	}
	defer postgres.Hangup(q.follower)
	if q.there, err = schema.ReadTable(ctx, q.author, c.To.Table()); err != nil {
		return nil, postgres.Wrap(r.Work.Author, err)
	}
	if q.table, err = schema.ReadTable(ctx, q.follower, old.Table()); err != nil || !q.keyed() {
		return nil, postgres.Wrap(node, err)
	}
	var untouched string
	if q.Since, untouched, err = readChange(ctx, q.author, q.there, r.numberOnAuthor(node, c, old), c.Op == ddl.Alter); err == nil {
		q.at, err = commitTime(ctx, q.author, q.Since)
	}
	if err != nil {
		return nil, postgres.Wrap(r.Work.Author, err)
	}
	if err := q.examine(ctx, untouched); err != nil {
		return nil, postgres.Wrap("", fmt.Errorf("compare %s on %s with its old values on %s: %w", c.To, r.Work.Author, node, err))
	}
	if q.converts() {
		q.early, err = r.writtenEarly(ctx, node, q)
	}
	return &q.meaning, err
}

// keyed reports whether both nodes identify the rows alike, and not by the column itself.
func (q *inquiry) keyed() bool {
	if q.there == nil || q.table == nil || len(q.there.Keys) == 0 || len(q.table.Keys) == 0 {
		return false
	}
	here := schema.KeyNames(q.table.Keys[0].Columns)
	for _, k := range q.there.Keys[0].Columns {
		q.key = append(q.key, k.SQL())
	}
	return len(here) == len(q.key) && !slices.Contains(here, q.old.Name) && !slices.Contains(q.key, schema.QuoteIdent(q.To.Name))
}

// numberOnAuthor is that of the column which has changed there: the converted one, or the one that has given up its name.
func (r *Run) numberOnAuthor(node string, c ddl.Change, old *catalog.Object) int16 {
	for _, o := range r.laneOf(node).Author.Was.Objects {
		if c.Op != ddl.Alter && o.ID.OID == c.To.ID.OID && o.Kind == catalog.Column && o.Name == old.Name {
			return o.ID.Sub
		}
	}
	return c.To.ID.Sub
}

// witnessPages is how much of a table is searched for witnesses.
const witnessPages = 256

// witnesses reads a sample of them, and if that shows nothing, those in the whole table that may.
func (q *inquiry) witnesses(ctx context.Context, untouched string) (w witnesses, _ error) {
	w = witnesses{from: typeOf(q.old), to: typeOf(q.To), conn: q.follower}
	share, err := db.Query(ctx, q.author, shareSQL, []byte(q.there.SQL()), fmt.Append(nil, witnessPages))
	if err == nil {
		w.pairs, err = q.pairs(ctx, fmt.Sprintf("TABLESAMPLE SYSTEM (%s) WHERE %s ORDER BY random()", share[0][0], untouched))
	}
	if err == nil && len(w.pairs) > 0 && !w.tell() {
		var more db.Rows
		more, err = q.pairs(ctx, fmt.Sprintf(`WHERE format('%%s', t.%s) COLLATE "C" !~ '^[0.]*$' AND %s`, schema.QuoteIdent(q.To.Name), untouched))
		w.pairs = append(w.pairs, more...)
	}
	if rejected(err) {
		return w, nil
	}
	return w, err
}

// settledWithin is how long a row may differ between the nodes after a conflict.
const settledWithin = time.Minute

// pairs has the old and the new values of the author's rows that some clauses select. A row that the follower has stored since the
// change is no witness, even if that has not reached the author.
func (q *inquiry) pairs(ctx context.Context, clauses string) (out db.Rows, _ error) {
	rows, err := db.Query(ctx, q.author, fmt.Sprintf("%s %s LIMIT %d", selectValues(q.there, q.To.Name), clauses, valuesAtOnce))
	if err != nil {
		return nil, err
	}
	var keys []keyset.Key
	for _, row := range rows {
		keys = append(keys, keyOf(row[1:]))
	}
	old, err := lookUp(ctx, q.follower, q.table, keys, "t."+schema.QuoteIdent(q.old.Name), q.recent(),
		fmt.Sprintf("%s >= '%s'", db.StoredAt, db.Timestamp(q.at-settledWithin.Microseconds())))
	for i, row := range old {
		if row != nil && !db.IsTrue(row[1]) {
			out = append(out, [][]byte{row[0], rows[i][0], row[2]})
		}
	}
	return out, err
}

// recent is the condition that the follower's row t was written since the change.
func (q *inquiry) recent() string { return fmt.Sprintf("%s >= '%s'", db.StoredAt, db.Timestamp(q.at)) }

// examine finds the evidence and the conversion.
func (q *inquiry) examine(ctx context.Context, untouched string) error {
	if q.Op == ddl.Rename {
		q.Evidence = byRow
		return nil
	}
	w, err := q.witnesses(ctx, untouched)
	if err != nil {
		return err
	}
	if q.Op == ddl.Create {
		q.Evidence, q.Meaning.From = byOld, q.old.ID.Sub
		first, err := db.Query(ctx, q.follower, "SELECT "+firstValue(q.Change))
		if err != nil {
			return err
		}
		backfilled := slices.ContainsFunc(w.pairs, func(p [][]byte) bool { return label(p[1]) != label(first[0][0]) })
		if !backfilled && (len(w.pairs) > 0 || q.Fill != "") {
			q.conversion = always(first[0][0])
			return nil
		}
	}
	if q.conversion, err = q.calculation(ctx, w); err == nil && !q.conversion.calculates() {
		q.conversion = w.mapping()
	}
	if err != nil || q.Op == ddl.Create {
		return err
	}
	return q.weigh(ctx, w)
}

// calculation tries the cast, and where that depends on a time zone, that of the author's server first.
func (q *inquiry) calculation(ctx context.Context, w witnesses) (conversion, error) {
	got, err := db.Query(ctx, q.author, `SELECT reset_val FROM pg_settings WHERE name = 'TimeZone'`)
	if err != nil {
		return conversion{}, err
	}
	own, zoned := w.inZone(string(got[0][0]))
	if !zoned {
		return w.calculation(ctx, conversion{Cast: true})
	}
	q.asPrinted = own
	utc, _ := w.inZone("UTC")
	if k, err := w.calculation(ctx, own, utc); err != nil || k.calculates() || !w.tell() {
		return k, err
	}
	zones, err := w.zones(ctx)
	if err != nil || len(zones) == 0 {
		return conversion{}, err
	}
	// Zones that agree on all witnesses may still differ on a row that matters.
	k, _ := w.inZone(zones[0])
	value := k.of("t." + schema.QuoteIdent(q.old.Name))
	differ, err := q.exists(ctx, fmt.Sprintf("%s AND EXISTS (SELECT FROM unnest(%s::text[]) zone WHERE %s <> %s)",
		q.recent(), db.QuoteLiteral(string(db.TextArray(zones))), strings.Replace(value, db.QuoteLiteral(zones[0]), "zone", 1), value))
	if differ || err != nil {
		return conversion{}, err
	}
	return k, nil
}

// weigh says what the conversion of a column is worth.
func (q *inquiry) weigh(ctx context.Context, w witnesses) error {
	uncovered, err := q.exists(ctx, "NOT ("+q.conversion.covers("t."+schema.QuoteIdent(q.old.Name))+")")
	unchanged := w.unchanged()
	switch {
	case q.conversion.Cast, !uncovered && unchanged && !q.conversion.calculates():
		q.Evidence, q.conversion = byCast, conversion{Cast: true}
	case !uncovered:
		q.Evidence = byRow
	case unchanged:
		q.Evidence, q.conversion = unwitnessed, conversion{}
	default:
		q.Evidence = inPart
	}
	return err
}

// exists reports whether a row t of the follower meets a condition.
func (q *inquiry) exists(ctx context.Context, condition string) (bool, error) {
	got, err := db.Query(ctx, q.follower, "SELECT EXISTS (SELECT FROM "+q.table.Only()+" t WHERE "+condition+")")
	return err == nil && db.IsTrue(got[0][0]), err
}

// writtenEarly is the condition that a follower's row t has come from a node that has the new shape already.
func (r *Run) writtenEarly(ctx context.Context, node string, q *inquiry) (string, error) {
	columns, err := r.markedColumns(ctx)
	if err != nil {
		return "", err
	}
	since := map[string]int64{r.Work.Author: q.at}
	for _, c := range columns {
		if c.table.Name == q.there.Name && c.Name == q.To.Name && c.node != r.Work.Author {
			since[c.node] = c.at
		}
	}
	authors, err := r.authors(ctx, node, q.follower)
	all := []string{"false"}
	for origin, author := range authors {
		if at, has := since[author]; has && origin != 0 {
			all = append(all, fmt.Sprintf("%s = %d AND %s >= '%s'", db.StoredUnder, origin, db.StoredAt, db.Timestamp(at)))
		}
	}
	return strings.Join(all, " OR "), err
}
