package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
)

// ErrBusy means that the schema is being changed, and can be read once that change has been committed.
var ErrBusy = errors.New("the schema cannot be read until a transaction that is running DDL has ended")

// Read reads the schema. Any role may do that; the session must not be in a transaction. earlier is a previous snapshot of the
// same server, or nil. Its SQL definitions are reused, so the server generates (with pg_get_indexdef and the like) only those
// that may have changed.
func Read(ctx context.Context, conn *pgconn.PgConn, earlier *Snapshot) (*Snapshot, error) {
	s, err := read(ctx, conn, earlier)
	if !conn.IsClosed() && conn.TxStatus() != 'I' {
		err = errors.Join(err, conn.Exec(ctx, "ROLLBACK").Close())
	}
	switch {
	case err == nil, errors.Is(err, ErrBusy):
		return s, err
	case hitConcurrentDDL(err):
		return nil, fmt.Errorf("%w: %w", ErrBusy, err)
	}
	return nil, fmt.Errorf("read the schema: %w", err)
}

// read may leave its transaction open. It locks tables only in its last round trip.
func read(ctx context.Context, conn *pgconn.PgConn, earlier *Snapshot) (*Snapshot, error) {
	got, err := selected(ctx, conn, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", localSettings()+serverQuery, "SELECT "+Sign())
	if err != nil {
		return nil, err
	}
	s, err := parseServer(got[0].Rows[0], got[1].Rows[0])
	if err != nil {
		return nil, err
	}
	var last *reading
	if earlier != nil && earlier.Database == s.Database {
		last = earlier.read
	}
	if last != nil && last.whole.Sign == s.Sign {
		return last.whole, nil
	}
	got, err = selected(ctx, conn, relationStampsQuery(), namesQuery())
	if err != nil {
		return nil, err
	}
	var p parser
	s.read = &reading{whole: s, stamps: p.stamps(got[0].Rows, got[1].Rows)}
	kept, stale := last.keep(s.read.stamps)
	// The pg_get_*def functions see the current catalogs, not the transaction's snapshot. So read the schema's hash again
	// afterwards, to detect concurrent DDL.
	queries := []string{commentsQuery, dependenciesQuery, rootsQuery, unreplicatedQuery}
	queries = append(queries, objectQueries(stale)...)
	got, err = selected(ctx, conn, append(queries, "COMMIT", localSettings()+"SELECT "+Sign())...)
	if err != nil {
		return nil, err
	}
	if s.Sign != string(got[len(queries)].Rows[0][0]) {
		return nil, ErrBusy
	}
	s.Objects = append(p.objects(got[4:len(queries)]), kept...)
	s.link()
	g := p.graph(s, got[1].Rows)
	g.addNeeds()
	s.read.ties = g.ties(p.ids(got[2].Rows), p.ids(got[3].Rows))
	p.addComments(s, got[0].Rows)
	return s, p.err
}

// selected runs statements in one round trip, and returns the results of the SELECTs among them.
func selected(ctx context.Context, conn *pgconn.PgConn, statements ...string) ([]*pgconn.Result, error) {
	results, err := conn.Exec(ctx, strings.Join(statements, ";\n")).ReadAll()
	return slices.DeleteFunc(results, func(r *pgconn.Result) bool { return !r.CommandTag.Select() }), err
}

// localSettings make all servers print definitions in the same way. Printing a definition locks its table, so lock_timeout is set
// low enough that the wait ends long before a migration could be chosen as a deadlock victim.
func localSettings() string {
	var b strings.Builder
	for _, s := range append(db.TextSettings(), db.Set("lock_timeout", "200ms"), db.Set("jit", "off"), db.Set("max_parallel_workers_per_gather", "0"),
		db.Set("standard_conforming_strings", "on"), db.Set("quote_all_identifiers", "off")) {
		b.WriteString("SET LOCAL " + s.Name + " = " + db.QuoteLiteral(s.Value) + "; ")
	}
	return b.String()
}

// hitConcurrentDDL reports whether a lock was not granted, or an object was dropped while it was being printed.
func hitConcurrentDDL(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains([]string{"55P03", "40P01", "XX000", "42P01", "42704"}, pg.Code)
}

func parseServer(server, sign [][]byte) (s *Snapshot, err error) {
	s = &Snapshot{Database: string(server[0]), Sign: string(sign[0])}
	s.Major, err = strconv.Atoi(string(server[1]))
	if err == nil && server[2] != nil {
		err = json.Unmarshal(server[2], &s.DefaultGrantees)
	}
	return s, err
}

// parser converts query results, and remembers the first error.
type parser struct{ err error }

func (p *parser) number(text []byte, bits int) int64 {
	n, err := strconv.ParseInt(string(text), 10, bits)
	if p.err == nil {
		p.err = err
	}
	return n
}

//nolint:gosec // the sizes are checked
func (p *parser) id(row [][]byte) ID {
	return ID{Class: uint32(p.number(row[0], 33)), OID: uint32(p.number(row[1], 33)), Sub: int16(p.number(row[2], 16))}
}

func (p *parser) objects(results []*pgconn.Result) (all []*Object) {
	for _, r := range results {
		for _, row := range r.Rows {
			all = append(all, p.object(r.FieldDescriptions, row))
		}
	}
	share(all)
	return all
}

// addComments sets the objects' comments. It copies a Settings map before changing it, because objects share these maps.
func (p *parser) addComments(s *Snapshot, rows db.Rows) {
	comments := make(map[ID]string, len(rows))
	for _, row := range rows {
		comments[p.id(row)] = string(row[3])
	}
	for _, o := range s.Objects {
		if text := comments[o.ID]; text != o.Settings[Comment] && o.Kind != Other {
			settings := map[Setting]string{}
			maps.Copy(settings, o.Settings)
			settings[Comment], o.Settings = text, settings
			if text == "" {
				delete(settings, Comment)
			}
		}
	}
}

func (p *parser) object(fields []pgconn.FieldDescription, row [][]byte) *Object {
	const fixed = 10
	o := &Object{
		ID: p.id(row), Parent: p.id(row[3:]), Kind: Kind(row[6]), Name: string(row[7]), Definition: string(row[8]), Shape: string(row[9]),
		Settings: map[Setting]string{}, Facts: map[Fact]string{},
	}
	for i, value := range row[fixed:] {
		name := fields[fixed+i].Name
		fact, isFact := strings.CutPrefix(name, "+")
		switch {
		case len(value) == 0:
		case name == "args":
			o.Args = string(value)
		case name == "needs":
			o.attachedTo = ID{Class: classOfRelations, OID: uint32(p.number(value, 33))} //nolint:gosec // an oid
		case isFact:
			o.Facts[Fact(fact)] = string(value)
		default:
			o.Settings[Setting(name)] = string(value)
		}
	}
	return o
}
