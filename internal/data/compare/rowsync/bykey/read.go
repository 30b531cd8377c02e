package bykey

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

const (
	// farRows is how many rows are read in one round trip if a survivor is far.
	farRows = 32 << 10
	// tablesAtOnce is how many definitions are read in one round trip.
	tablesAtOnce = 512
)

// rowsAtOnce is how many rows are read in one round trip.
func (v *Verifier) rowsAtOnce() int {
	if slices.ContainsFunc(v.Survivors, func(s *Survivor) bool { return s.far }) {
		return max(farRows, v.Policy.Batch)
	}
	return v.Policy.Batch
}

// part is what one statement reads: rows of one table, with their versions on each of its replicas.
type part struct {
	table    *Compared
	rows     []*Suspect
	keys     []keyset.Key
	versions [][]conflict.Version
	// sums holds, for each replica, one hash over all the rows.
	sums []string
	// hash is the SQL for one row's contribution to that sum. If it is empty, the rows' digests are hashed instead.
	hash string
}

// parts splits the rows into parts. Rows of the same table must be adjacent.
func (v *Verifier) parts(all []*Suspect) (out []*part) {
	for len(all) > 0 {
		t, n := all[0].Table, 1
		for n < len(all) && n < v.Policy.Batch && all[n].Table == t {
			n++
		}
		out, all = append(out, &part{table: t, rows: all[:n], keys: keysOf(all[:n])}), all[n:]
	}
	return out
}

// Read reads rows of any tables on all their replicas. If a row has changed, its evidence and its count of waits for replication
// are reset.
func (v *Verifier) Read(ctx context.Context, all []*Suspect) error {
	var buffer []conflict.Version
	for some := range slices.Chunk(all, v.rowsAtOnce()) {
		parts := v.parts(some)
		buffer = blankVersions(parts, buffer)
		if err := read(ctx, parts, reading.each); err != nil {
			return err
		}
		seen := time.Now()
		for _, p := range parts {
			for i, s := range p.rows {
				if now := p.versions[i]; !slices.Equal(s.Versions, now) {
					s.Versions, s.Dated, s.seen, s.barriers = slices.Clone(now), nil, seen, 0
					s.sums.others, s.sums.unknown = nil, false
				}
			}
		}
	}
	return nil
}

// blankVersions allocates the parts' versions from buffer, and returns the buffer for reuse.
func blankVersions(parts []*part, buffer []conflict.Version) []conflict.Version {
	size := 0
	for _, p := range parts {
		size += len(p.rows) * len(p.table.On)
	}
	buffer = slices.Grow(buffer[:0], size)[:size]
	clear(buffer)
	free := buffer
	for _, p := range parts {
		p.versions = make([][]conflict.Version, len(p.rows))
		for i := range p.versions {
			p.versions[i], free = free[:len(p.table.On)], free[len(p.table.On):]
		}
	}
	return buffer
}

// reading is one statement's rows (a part) as they are read on one replica of the table.
type reading struct {
	*part
	*Replica
	at int
}

func (r reading) found(i int, v conflict.Version) { r.versions[i][r.at] = v }

// each returns the query for the version of each row. A row is read several times before it is repaired, and usually does not
// change. So the query passes the last known xmin of each row, and the server returns only the rows whose xmin is different
// now.
func (r reading) each() query {
	if r.table.Whole {
		return r.copies(r.copiesQuery(), r.keys, r.found)
	}
	known := make([]string, len(r.keys))
	for i, s := range r.part.rows {
		if s.Versions != nil {
			r.found(i, s.Versions[r.at])
		}
		known[i] = knownXmin(r.versions[i][r.at])
	}
	params := append(schema.KeyArrays(r.keys), db.TextArray(known))
	sql := fmt.Sprintf("SELECT %s FROM %s WHERE coalesce(t.xmin, '%s') <> ($%d::xid[])[k.i]",
		evidence.VersionOf("t.xmin", r.digest()), schema.LeftJoinKeys(r.Tab, r.Key), xminOfNoRow, len(params))
	return r.versionsBy(db.Statement{SQL: sql, Params: params}, r.found)
}

// No row of a user's table has one of these transaction ids.
const xminOfNoRow, xminToReadAgain = "0", "1"

func knownXmin(v conflict.Version) string {
	switch {
	case !v.Present:
		return xminOfNoRow
	case v.Stamp.Author == "" && v.Stamp.At != keyset.Unknown: // its replication origin may be known by now
		return xminToReadAgain
	}
	return v.Xmin
}

func (r reading) digest() string { return schema.DigestOf(schema.ColumnList(r.table.Columns)) }

func (r reading) fromKeys(selects string) db.Statement {
	return db.Statement{SQL: "SELECT " + selects + " FROM " + schema.JoinKeys(r.Tab, r.Key), Params: schema.KeyArrays(r.keys)}
}

// read runs a query for each part on each of its replicas, with one round trip to each node, in parallel.
func read(ctx context.Context, parts []*part, ask func(reading) query) error {
	g, ctx := errgroup.WithContext(ctx)
	on := map[*Survivor][]query{}
	for _, p := range parts {
		for at, replica := range p.table.On {
			if r := (reading{p, replica, at}); r.reads == nil {
				on[r.Survivor] = append(on[r.Survivor], ask(r))
			} else {
				g.Go(func() error { return r.reads.versions(ctx, r.keys, r.found) })
			}
		}
	}
	for s, queries := range on {
		g.Go(func() error { return s.ask(ctx, queries...) })
	}
	return g.Wait()
}

// query reads from a table, and take gets its result.
type query struct {
	db.Statement
	table *schema.Table
	// hashes enables hash joins, for a join that no index helps. The table is then read only once.
	hashes bool
	take   func(db.Rows) error
}

// versionsBy wraps a statement that selects evidence.VersionOf in a query.
func (r *Replica) versionsBy(s db.Statement, found func(int, conflict.Version)) query {
	return query{Statement: s, table: r.Tab, take: func(got db.Rows) error { return evidence.ParseVersions(got, r.authors, found) }}
}

// ask runs the queries in one round trip.
func (s *Survivor) ask(ctx context.Context, queries ...query) error {
	var all []query
	for _, q := range queries {
		if q.hashes {
			all = append(all, q.setting("SET enable_hashjoin = on"), q, q.setting("SET enable_hashjoin = off"))
		} else {
			all = append(all, q)
		}
	}
	statements := make([]db.Statement, len(all))
	for i, q := range all {
		statements[i] = q.Statement
	}
	for i, got := range db.Ask(ctx, s.Conn, statements...) {
		err := got.Err
		if err == nil {
			err = all[i].take(got.Rows)
		}
		if err != nil {
			return s.Wrap(fmt.Errorf("table %s: %w", all[i].table.Name, err))
		}
	}
	return nil
}

// setting is a statement without a result that the query needs.
func (q query) setting(sql string) query {
	return query{Statement: db.Statement{SQL: sql}, table: q.table, take: func(db.Rows) error { return nil }}
}
