package repoint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// childrenAtOnce is how many children are read and saved together. A rehearsal tries at most that many in each table.
	childrenAtOnce = 1000
	// fruitlessReadings is how many times children are read again after clients have changed them first.
	fruitlessReadings = 3
)

// move is a combination of two rows, with the values that the children of one reference have to change from and to.
type move struct {
	topology.Duplicate
	// of is the ID of the combination that caused this one, or its own ID if none did.
	of       string
	from, to [][]byte
}

// child is one version of a row that has to get the other parent.
type child struct {
	*move
	reference
	old, repointed integrity.Row
	by             keyset.Stamp
	// place has its tableoid, ctid and xmin.
	place [][]byte
	// partition is the table or partition that stores the child row.
	partition topology.TableName
}

// sweep moves the children of each first row to the second. If that combines children in turn, only a rehearsal continues with
// their children. A real pass leaves them to the review of their own recorded duplicate, because on another node a client may
// have changed such a child so that it is kept.
func (p *pass) sweep(ctx context.Context, combinations []topology.Duplicate) error {
	var queue []move
	for _, d := range combinations {
		queue = append(queue, move{Duplicate: d, of: d.ID()})
	}
	for len(queue) > 0 {
		name := queue[0].Table
		some := slices.DeleteFunc(slices.Clone(queue), func(m move) bool { return m.Table != name })
		caused, err := p.sweepTable(ctx, name, some)
		if err != nil {
			return err
		}
		queue = slices.DeleteFunc(queue, func(m move) bool { return m.Table == name })
		if p.rehearsal {
			queue = append(queue, caused...)
		} else if len(caused) > 0 {
			p.Caused = true
		}
	}
	return nil
}

func (p *pass) sweepTable(ctx context.Context, name topology.TableName, all []move) (caused []move, err error) {
	parent, references, err := p.referencesTo(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, r := range references {
		moves := slices.DeleteFunc(r.moves(all), func(m *move) bool { return p.reused[r.reuseOf(m)] })
		more, err := p.sweepReference(ctx, parent, r, moves)
		if err != nil {
			return nil, err
		}
		caused = append(caused, more...)
	}
	return caused, nil
}

// moves returns those of the combinations that change the values in the reference's children.
func (r reference) moves(all []move) (out []*move) {
	for _, m := range all {
		m.from, m.to = referencedIn(m.Duplicate, 0, r.parent), referencedIn(m.Duplicate, 1, r.parent)
		if m.from != nil && !slices.EqualFunc(m.from, m.to, bytes.Equal) {
			out = append(out, &m)
		}
	}
	return out
}

func fromOf(moves []*move) [][][]byte {
	from := make([][][]byte, len(moves))
	for i, m := range moves {
		from[i] = m.from
	}
	return from
}

func (p *pass) sweepReference(ctx context.Context, parent *table, r reference, moves []*move) (caused []move, err error) {
	for fruitless := 0; fruitless < fruitlessReadings; {
		moves = slices.DeleteFunc(moves, func(m *move) bool { return p.Refused[m.of] != nil })
		children, err := p.children(ctx, parent, r, moves)
		if err != nil || len(children) == 0 {
			return caused, err
		}
		before := p.Rows
		more, err := p.repoint(ctx, children)
		caused = append(caused, more...)
		if err != nil || p.rehearsal {
			return caused, err
		}
		if p.Rows == before {
			fruitless++
		}
	}
	p.Again = true
	return caused, nil
}

// survive returns err if it must end this pass over the nodes. Other errors affect only some combinations, and are recorded for
// them.
func (p *pass) survive(err error, t *table, moves ...*move) error {
	_, distinct := errors.AsType[distinctRows](err)
	switch {
	case busy(err), errors.Is(err, errChanged):
		p.Again = true
	case refuses(err), distinct:
		for _, m := range moves {
			p.Refused[m.of] = p.refusal(t, err)
		}
	default:
		return err
	}
	return nil
}

func (p *pass) refusal(t *table, err error) error {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		err = errors.New(pg.Message)
	}
	return fmt.Errorf("the rows of %s on %s that reference the duplicates cannot be updated: %w", t.Name, p.Node, err)
}

// children reads a batch of the children that the moves affect. It first finds out which moves have any, because in a table
// that is not replicated Healer's role may be allowed to read only the foreign key columns.
func (p *pass) children(ctx context.Context, parent *table, r reference, moves []*move) (out []child, err error) {
	read := func(selects, rest string) (rows db.Rows, of []*move, err error) {
		if len(moves) == 0 {
			return nil, nil, nil
		}
		parents := r.parents(parent, fromOf(moves))
		err = p.attempt(ctx, func() (err error) {
			rows, err = db.Query(ctx, p.Conn, "SELECT k.i"+selects+" FROM "+parents.SQL+rest, parents.Params...)
			return err
		})
		if err != nil {
			return nil, nil, p.survive(err, r.child, moves...)
		}
		for _, row := range rows {
			var i int64
			if err := db.Numbers(row, &i); err != nil {
				return nil, nil, err
			}
			of = append(of, moves[i-1])
		}
		return rows, of, nil
	}
	_, moves, err = read("", " WHERE EXISTS (SELECT FROM "+r.child.Only()+" AS t WHERE "+r.match+") ORDER BY k.i")
	if err != nil {
		return nil, err
	}
	rows, of, err := read(", t.tableoid, t.ctid, t.xmin, "+db.StampOf("t")+", "+partitionSQL+", "+schema.ColumnList(r.child.stored),
		" JOIN "+r.child.Only()+" AS t ON "+r.match+" ORDER BY k.i LIMIT "+strconv.Itoa(childrenAtOnce))
	for i, row := range rows {
		c := child{
			move: of[i], reference: r, place: row[1:4], by: db.ParseStamp(string(row[4]), p.authors), old: integrity.RowOf(r.child.stored, row[7:]),
			partition: topology.TableName{Schema: string(row[5]), Name: string(row[6])},
		}
		c.repointed = maps.Clone(c.old)
		maps.Copy(c.repointed, integrity.RowOf(r.columns, c.to))
		out = append(out, c)
	}
	return out, err
}

// partitionSQL selects the schema and name of the table that stores the row t.
const partitionSQL = `(SELECT n.nspname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = t.tableoid),
	(SELECT c.relname FROM pg_catalog.pg_class c WHERE c.oid = t.tableoid)`
