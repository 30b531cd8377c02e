// Package sequences sets a node's sequences beyond the values that are in use.
package sequences

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"

	"healer/postgres"
	"healer/topology"
)

// sequenceMargin is how many steps a sequence is set beyond the column's values. The lost node may
// have given out more values that nobody has received, and that are known outside the database.
const sequenceMargin = 1000

// sequence is a sequence on a node, with the column that owns it, if any.
type sequence struct {
	topology.TableName
	Start     int64              `json:"start"`
	Increment int64              `json:"increment"`
	Min       int64              `json:"min"`
	Max       int64              `json:"max"`
	Owner     topology.TableName `json:"owner"`
	Column    string             `json:"column"`
}

// Set is the next value of a sequence.
type Set struct {
	Sequence string `json:"sequence"`
	Next     int64  `json:"next"`
}

// sequencesSQL lists the sequences of the database. Serial and identity columns own
// theirs (pg_depend, deptype a and i).
const sequencesSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object(
		'schema', n.nspname, 'name', c.relname, 'start', s.seqstart, 'increment', s.seqincrement, 'min', s.seqmin, 'max', s.seqmax,
		'owner', jsonb_build_object('schema', coalesce(tn.nspname, ''), 'name', coalesce(t.relname, '')),
		'column', coalesce(a.attname, '')) ORDER BY n.nspname, c.relname), '[]')
	FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.refclassid = 'pg_class'::regclass
		AND d.deptype IN ('a', 'i') AND d.refobjsubid > 0
	LEFT JOIN pg_class t ON t.oid = d.refobjid LEFT JOIN pg_namespace tn ON tn.oid = t.relnamespace
	LEFT JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = d.refobjsubid
	WHERE c.relpersistence <> 't'`

// setSequences sets the sequences owned by columns of the copied tables beyond the values there.
// Each stays in the series in which the node gives values for a shared column. The others are
// noted.
func (r *run) setSequences(ctx context.Context) error {
	var all []sequence
	if err := r.Servers[r.Node].JSON(ctx, &all, sequencesSQL); err != nil {
		return err
	}
	owned := func(q sequence) bool {
		return slices.Contains(r.Tables, q.Owner)
	}
	theirs := map[string][]sequence{}
	for _, p := range r.Peers {
		var has []sequence
		if err := r.Servers[p].JSON(ctx, &has, sequencesSQL); err != nil {
			return err
		}
		theirs[p] = has
	}
	for _, q := range all {
		if !owned(q) {
			r.note("sequence %s belongs to no column of a replicated table: set it as %s needs it", q.TableName, r.Node)
			continue
		}
		own, err := r.ownSeries(ctx, q, theirs)
		if err != nil {
			return err
		}
		if err := r.setSequence(ctx, own); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) note(format string, args ...any) {
	r.result.Notes = append(r.result.Notes, fmt.Sprintf(format, args...))
}

// setSequence sets one sequence, unless it is far enough already.
func (r *run) setSequence(ctx context.Context, q sequence) error {
	s, furthest := r.Servers[r.Node], "max"
	if q.Increment < 0 {
		furthest = "min"
	}
	var raw []byte
	err := s.Slow(ctx, fmt.Sprintf(`SELECT jsonb_build_object('next', q.last_value::numeric + CASE WHEN q.is_called THEN %d ELSE 0 END,
		'end', (SELECT %s(%s)::bigint FROM %s)) FROM %s q`, q.Increment, furthest, postgres.Ident(q.Column), ident(q.Owner), ident(q.TableName)), nil, &raw)
	var at struct{ Next, End *big.Int }
	if err == nil {
		err = json.Unmarshal(raw, &at)
	}
	switch {
	case ctx.Err() != nil:
		return err
	case err != nil:
		r.note("sequence %s is not set (%v): set it beyond %s of %s", q.TableName, err, q.Column, q.Owner)
		return nil
	case at.End == nil:
		return nil // the table is empty
	}
	next, ok := q.beyond(at.End)
	if !ok {
		r.note("sequence %s is used up: %s of %s is %s, and it ends at %d", q.TableName, q.Column, q.Owner, at.End, q.last())
		return nil
	}
	if at.Next.Cmp(big.NewInt(next))*sign(q.Increment) < 0 {
		if err := s.Exec(ctx, `SELECT setval($1::regclass, $2, false)`, ident(q.TableName), next); err != nil {
			r.note("sequence %s is not set (%v): SELECT setval('%s', %d, false)", q.TableName, err, ident(q.TableName), next)
			return ctx.Err()
		}
		r.result.Set = append(r.result.Set, Set{q.TableName.String(), next})
	}
	return nil
}

// last is the end of the sequence.
func (q sequence) last() int64 {
	if q.Increment < 0 {
		return q.Min
	}
	return q.Max
}

// beyond is the first value of the sequence's own series that is at least the margin past end or,
// if the series ends before that, the next one past end; false if there is none.
func (q sequence) beyond(end *big.Int) (int64, bool) {
	for _, margin := range []int64{sequenceMargin, 1} {
		inc := big.NewInt(q.Increment)
		// The number of steps from the start, rounded up.
		steps := new(big.Int).Sub(end, big.NewInt(q.Start))
		rest := new(big.Int)
		steps.QuoRem(steps, inc, rest)
		if rest.Sign()*sign(q.Increment) > 0 {
			steps.Add(steps, big.NewInt(1))
			margin--
		}
		steps.Add(steps, big.NewInt(margin))
		if steps.Sign() < 0 {
			steps.SetInt64(0)
		}
		next := steps.Mul(steps, inc)
		next.Add(next, big.NewInt(q.Start))
		if next.Cmp(big.NewInt(q.Min)) >= 0 && next.Cmp(big.NewInt(q.Max)) <= 0 {
			return next.Int64(), true
		}
	}
	return 0, false
}

func sign(n int64) int {
	if n < 0 {
		return -1
	}
	return 1
}

// ownSeries returns the sequence with a start in the node's own series: that of its next value. If
// a survivor's sequence has the same series, because the schema was created anew, it is the series
// of values in the column that no survivor gives.
func (r *run) ownSeries(ctx context.Context, q sequence, theirs map[string][]sequence) (sequence, error) {
	if q.step() == 1 {
		return q, nil
	}
	next, ok := r.gives(ctx, r.Node, q)
	if !ok {
		return q, ctx.Err()
	}
	taken, clash := map[int64]bool{}, ""
	for _, p := range r.Peers {
		if !slices.ContainsFunc(theirs[p], func(o sequence) bool { return o.TableName == q.TableName && o.Increment == q.Increment }) {
			continue
		}
		if at, ok := r.gives(ctx, p, q); ok {
			taken[q.series(at)] = true
			if q.series(at) == q.series(next) {
				clash = p
			}
		}
	}
	if clash == "" {
		q.Start = next
		return q, nil
	}
	var given []int64
	err := r.Servers[r.Node].Slow(ctx, fmt.Sprintf(`SELECT coalesce(jsonb_agg(DISTINCT mod(mod(%[1]s, %[2]d) + %[2]d, %[2]d)), '[]') FROM %[3]s`,
		postgres.Ident(q.Column), q.step(), ident(q.Owner)), nil, &given)
	if err != nil && ctx.Err() != nil {
		return q, err
	}
	given = slices.DeleteFunc(given, func(s int64) bool { return taken[s] })
	if len(given) != 1 {
		r.note("sequence %s gives the same values on %s and %s, by steps of %d: on %s: ALTER SEQUENCE %s RESTART WITH ..., each in a series of its own",
			q.TableName, r.Node, clash, q.Increment, r.Node, ident(q.TableName))
		return q, nil
	}
	q.Start = next + given[0] - q.series(next)
	return q, nil
}

// gives is the next value of the node's sequence; false if it cannot be read.
func (r *run) gives(ctx context.Context, node string, q sequence) (int64, bool) {
	var next int64
	err := r.Servers[node].JSON(ctx, &next, fmt.Sprintf(`SELECT to_jsonb(last_value + CASE WHEN is_called THEN %d ELSE 0 END) FROM %s`, q.Increment, ident(q.TableName)))
	if err != nil && ctx.Err() == nil {
		r.note("whether sequence %s shares its column with others is not known: %v", q.TableName, err)
	}
	return next, err == nil
}

// step is the increment without its sign; series is the number of the interleaved series that has
// the value.
func (q sequence) step() int64 { return q.Increment * int64(sign(q.Increment)) }

func (q sequence) series(value int64) int64 { return (value%q.step() + q.step()) % q.step() }

// Job names the node whose sequences are to be set.
type Job struct {
	Node    string
	Peers   []string
	Servers map[string]*postgres.Server
	// Tables are the replicated tables.
	Tables []topology.TableName
}

// Result is what was set, and what is left to the operator.
type Result struct {
	Set   []Set    `json:"sequences,omitempty"`
	Notes []string `json:"notes,omitempty"`
}

type run struct {
	Job
	result Result
}

// Advance sets the node's sequences beyond the values in the tables. It can be repeated.
func Advance(ctx context.Context, job Job) (Result, error) {
	r := run{Job: job}
	err := r.setSequences(ctx)
	return r.result, err
}

func ident(t topology.TableName) string {
	return postgres.Ident(t.Schema) + "." + postgres.Ident(t.Name)
}
