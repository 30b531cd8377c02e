package apply

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
)

// A program is a generated DO block that applies many transactions in one call. The server spends more time on a statement's
// protocol messages than on the row that it writes. So the row changes of a batch are sent as arrays of operation codes and
// values, and the block applies them in order, with a COMMIT after each transaction. A run of similar changes becomes one
// statement. The arrays are passed in session settings, because a DO block has no parameters.
//
// PL/pgSQL prepares each expression again in every transaction, which for a one-row transaction costs as much as the
// row. So the block has as few expressions as possible: the loop's query, which is prepared once per call, assigns the
// variables and casts the values. And each batch gets its own block, with only the branches that it uses.
//
// The query reads the arrays with unnest, because each subscript would scan the array from its beginning.
//
// A temporary procedure would be prepared only once. But the server drops it when the session ends, and that transaction would
// be the newest under the replication origin without being one of the origin node's; see progress.go.
//
// A program applies only changes that need no decision: new rows, and changes to rows that are older than they.
// Anything else raises an error that aborts the transaction. The transaction is then applied again row by row, which
// decides and counts conflicts.
type program struct {
	// arms are indexed by their operation code.
	arms []arm
}

// arm is the branch of a program that applies one run of changes.
type arm struct {
	shape *shape
	// many is set if the run has several changes, and commits if it is the last of its transaction.
	many, commits bool
}

// inline reports whether the arm has its values in variables.
func (a arm) inline() bool { return !a.many && a.shape.inline }

// code returns the operation code of an arm, which it adds if necessary.
func (p *program) code(a arm) int {
	if i := slices.Index(p.arms, a); i >= 0 {
		return i
	}
	p.arms = append(p.arms, a)
	return len(p.arms) - 1
}

// columns is the number of arrays with the values for variables.
func (p *program) columns() (n int) {
	for _, a := range p.arms {
		if a.inline() {
			n = max(n, len(a.shape.types))
		}
	}
	return n
}

// seriesSQL is a FROM item with the index of the first value of each change in a run, given the values per change.
//
// The planner expects 1000 rows of a series. It would join them to a table of up to some 30,000 rows by reading all of
// it, also for a run of two. The LIMIT divides its estimate by 10, and the condition, which is always true, by 200.
// So it looks up each row by its key. Settings against other joins would also affect the DDL that the session runs.
const seriesSQL = "(SELECT i FROM (SELECT pg_catalog.generate_series(healer_p, 2147483647, %d) LIMIT healer_c) s(i) " +
	"WHERE nullif(i, i) IS NULL) AS healer_k"

// sql renders the statement with which this branch of the DO block applies its changes.
func (a arm) sql() string {
	s, i := a.shape, -1
	element := func(at string) string {
		return "(healer_v[" + at + " + " + strconv.Itoa(i) + "])::" + s.types[i]
	}
	if a.many {
		from := fmt.Sprintf(seriesSQL, len(s.params))
		return s.change.programSQL(from, func(bool, int, string) string { i++; return element("healer_k.i") })
	}
	return s.change.programSQL("", func(bool, int, string) string {
		i++
		if !s.inline {
			return element("healer_p")
		}
		name, plain := s.variable(i)
		if plain {
			return name
		}
		return "(" + name + ")::" + s.types[i]
	})
}

const (
	endSQL = "healer_ok := pg_catalog.pg_replication_origin_xact_setup(healer_lsn, healer_at) IS NULL; COMMIT; "
	// rowChanged makes the transaction fail, so that it is applied row by row.
	rowChanged = " THEN RAISE EXCEPTION 'a row is not as it was: the transaction is applied row by row'; END IF; "
)

// body renders what the program does for an operation code.
func (a arm) body() string {
	sql := a.sql() + "; "
	switch {
	case a.shape.kind == wal.MsgInsert:
	case a.many:
		sql += "GET DIAGNOSTICS healer_n = ROW_COUNT; IF healer_n <> healer_c" + rowChanged
	default:
		sql += "IF NOT FOUND" + rowChanged
	}
	if a.commits {
		sql += endSQL
	}
	return sql
}

// branch renders a binary search for the arm, because every comparison is another expression to prepare.
func branch(b *strings.Builder, arms []arm, first int) {
	if len(arms) == 1 {
		b.WriteString(arms[0].body())
		return
	}
	half := len(arms) / 2
	b.WriteString("IF healer_o >= " + strconv.Itoa(first+half) + " THEN ")
	branch(b, arms[half:], first+half)
	b.WriteString("ELSE ")
	branch(b, arms[:half], first)
	b.WriteString("END IF; ")
}

// variables renders the declarations, the names and the values of the shapes' variables.
func (p *program) variables() (declared, names, values string) {
	var used []*shape
	codes := map[*shape][]string{}
	for code, a := range p.arms {
		if !a.inline() {
			continue
		}
		if codes[a.shape] == nil {
			used = append(used, a.shape)
		}
		codes[a.shape] = append(codes[a.shape], strconv.Itoa(code))
	}
	var declare, into, query strings.Builder
	for _, s := range used {
		for i, typ := range s.types {
			name, plain := s.variable(i)
			if !plain {
				typ = "text"
			}
			declare.WriteString(name + " " + typ + "; ")
			into.WriteString(", " + name)
			fmt.Fprintf(&query, ", CASE WHEN u.ops IN (%s) THEN (u.c%d)::%s END", strings.Join(codes[s], ", "), i, typ)
		}
	}
	return declare.String(), into.String(), query.String()
}

// unnestSQL reads an array from its setting. Without the subquery, the planner would parse it too, to count its elements.
func unnestSQL(name, typ string) string {
	return fmt.Sprintf("pg_catalog.unnest((SELECT pg_catalog.current_setting('healer.%[1]s')::%[2]s[])) AS %[1]s", name, typ)
}

// blockSQL takes the three results of variables, the arrays, and the arms.
const blockSQL = `DECLARE healer_v text[] := pg_catalog.current_setting('healer.values');
healer_o int; healer_p int; healer_c int; healer_lsn pg_lsn; healer_at timestamptz; healer_n bigint; healer_ok boolean; %s
BEGIN FOR healer_o, healer_p, healer_c, healer_lsn, healer_at%s IN
SELECT u.ops, u.starts, u.counts, u.lsns, '2000-01-01 00:00:00+00'::timestamptz + u.ats * '1 microsecond'::interval%s
FROM (SELECT %s) AS u
LOOP %sEND LOOP; END`

// render returns the block, whose arrays are in settings of the session.
func (p *program) render() string {
	arrays := []string{
		unnestSQL("ops", "int"), unnestSQL("starts", "int"), unnestSQL("counts", "int"),
		unnestSQL("lsns", "pg_lsn"), unnestSQL("ats", "bigint"),
	}
	for i := range p.columns() {
		arrays = append(arrays, unnestSQL("c"+strconv.Itoa(i), "text"))
	}
	var arms strings.Builder
	branch(&arms, p.arms, 0)
	declared, names, values := p.variables()
	return "DO " + db.QuoteLiteral(fmt.Sprintf(blockSQL, declared, names, values, strings.Join(arrays, ", "), arms.String()))
}

// loadSQL stores the program's arrays in session settings. IS NULL keeps set_config from sending them back.
func (p *program) loadSQL() string {
	names := []string{"ops", "starts", "counts", "lsns", "ats", "values"}
	for i := range p.columns() {
		names = append(names, "c"+strconv.Itoa(i))
	}
	for i, name := range names {
		names[i] = "pg_catalog.set_config('healer." + name + "', $" + strconv.Itoa(i+1) + ", false) IS NULL"
	}
	return "SELECT " + strings.Join(names, ", ")
}
