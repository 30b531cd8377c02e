package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"healer/internal/data/db"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
	"healer/postgres"
)

// staleRounds is how often stale values are replaced that clients keep passing on.
const staleRounds = 4

// setRight replaces the stale values on all nodes, where the right ones are known.
func (r *Run) setRight(ctx context.Context, c *columnCopies) (*tracing, error) {
	if err := r.barrier(ctx); err != nil {
		return nil, err
	}
	t, err := r.trace(ctx, c)
	if err != nil {
		return nil, err
	}
	if t.kept && !c.changesMeaning(unwitnessed) {
		for _, f := range c.followers {
			f.mark.Meaning.Evidence = byCast
		}
		return t, nil
	}
	if err := t.judge(ctx); err != nil {
		return nil, err
	}
	rows := t.where(func(row *trace) bool { return len(row.right) > 0 })
	for round, before := 0, int64(-1); round < staleRounds && c.replaced != before && len(rows) > 0; round++ {
		before = c.replaced
		for _, on := range c.all() {
			if err := r.replaceStale(ctx, c, on, rows); err != nil {
				return nil, err
			}
		}
		if err := r.barrier(ctx); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// doubtRest notes the rows that still have a stale or suspect value, when followers have no other one left to pass on.
func (r *Run) doubtRest(ctx context.Context, t *tracing) error {
	rows := t.where(func(row *trace) bool { return len(row.right)+len(row.suspect) > 0 })
	if len(rows) == 0 {
		return nil
	}
	if err := r.barrier(ctx); err != nil {
		return err
	}
	return t.doubt(ctx, rows, func(row *trace, value string) bool {
		if right, known := row.right[value]; known {
			return label(right) != value
		}
		return row.suspect[value]
	})
}

// doubt notes those of the rows whose value on the source is such a one. Nothing of the old shape has come back with a NULL.
func (c *columnCopies) doubt(ctx context.Context, rows []*trace, such func(row *trace, value string) bool) error {
	now, err := c.source.versions(ctx, keysOf(rows), "true")
	for i, v := range now {
		if v != nil && v.value != nil && such(rows[i], label(v.value)) {
			c.doubts[v.key.ID()] = doubt{v.key, rows[i].awaits}
		}
	}
	return err
}

// fewExceptions is how many rows may contradict a conversion because they differed between the nodes before.
const fewExceptions = 10

// doubtExceptions notes the rows of the old shape that have the value of an exception, or all if there are many of these.
func (r *Run) doubtExceptions(ctx context.Context, c *columnCopies, t *tracing) (err error) {
	if t == nil {
		if t, err = r.trace(ctx, c); err != nil {
			return err
		}
	}
	values := slices.Collect(maps.Values(c.exceptions))
	rows := t.where(func(row *trace) bool { return len(row.stale) > 0 })
	return c.doubt(ctx, rows, func(row *trace, value string) bool {
		return !row.fresh[value] && (len(values) > fewExceptions || slices.Contains(values, value))
	})
}

func (r *Run) replaceStale(ctx context.Context, c *columnCopies, on *columnCopy, all []*trace) error {
	for rows := range slices.Chunk(all, valuesAtOnce) {
		has, err := on.versions(ctx, keysOf(rows), "true")
		if err != nil {
			return err
		}
		var wrong []replacement
		for i, v := range has {
			if v == nil {
				continue
			}
			if right, known := rows[i].right[label(v.value)]; known && label(right) != label(v.value) {
				wrong = append(wrong, replacement{v, right, true})
			}
		}
		n, err := r.replace(ctx, on, wrong, "true", reasonOldShape)
		if c.replaced += n; err != nil {
			return err
		}
	}
	return nil
}

// judge asks the followers about the rows that they have written in the old shape, or may have converted twice, and about those
// that repairs have copied. One that has followed in an earlier plan has the source's values by now, and knows nothing more.
func (t *tracing) judge(ctx context.Context) error {
	asked := slices.DeleteFunc(slices.Clone(t.followers), func(f *columnCopy) bool { return !f.first })
	for _, f := range asked {
		answers := func(row *trace) bool {
			return row.writer == f.node || row.writers[f.node] && !slices.ContainsFunc(asked, func(o *columnCopy) bool { return o.node == row.writer })
		}
		rows := t.where(func(row *trace) bool { return row.entangled || row.copied || len(row.stale) > 0 && answers(row) })
		said, err := f.testimony(ctx, keysOf(rows))
		if err != nil {
			return postgres.Wrap(f.node, err)
		}
		for i, row := range rows {
			if answers(row) {
				row.settle(row.verdict(f.mark.Meaning.Evidence, said[i]))
			}
			if row.copied && !row.entangled && said[i] != nil && !said[i].written && !row.stale[label(said[i].value)] && f.converted() {
				delete(row.suspect, label(said[i].value)) // the node has converted its row to the same
			}
			if row.entangled && f.mark.Meaning.From == 0 {
				row.disentangle(f.conversion(), said[i])
			}
		}
	}
	return nil
}

// settle gives the row's stale values the right one, or else makes them suspect.
func (t *trace) settle(right []byte, known bool) {
	for value := range t.stale {
		switch _, settled := t.right[value]; {
		case settled:
		case known:
			t.right[value] = right
			delete(t.suspect, label(right))
		default:
			t.suspect[value] = true
		}
	}
}

// disentangle suspects what a follower has made of the row. By a factor, a fresh value shows which others stand for it: that
// before the conversion, and that after a second one.
func (t *trace) disentangle(k conversion, said *testimony) {
	if said != nil && !said.written && !t.fresh[label(said.value)] && !t.stale[label(said.value)] {
		t.suspect[label(said.value)] = true
	}
	for fresh := range t.fresh {
		for value := range t.suspect {
			if t.stale[value] && k.scales(value, fresh) || !t.stale[value] && k.scales(fresh, value) {
				t.right[value] = []byte(fresh[len("v"):])
			}
		}
	}
}

func keysOf(rows []*trace) (keys []keyset.Key) {
	for _, row := range rows {
		keys = append(keys, row.key)
	}
	return keys
}

// testimony is a row on a follower.
type testimony struct {
	// value is in the column. written is set if it was stored since the node followed, foreign if that was for another node.
	value            []byte
	written, foreign bool
	// converted is what the conversion makes of old, if it covers that. constant is set if old does not matter.
	old, converted    []byte
	covered, constant bool
}

// conversion is that of the mark. If it has none, no value is covered.
func (c *columnCopy) conversion() (k conversion) {
	_ = json.Unmarshal([]byte(c.mark.Meaning.Conversion), &k)
	return k
}

// testimony returns nil for a row that is gone.
func (c *columnCopy) testimony(ctx context.Context, keys []keyset.Key) ([]*testimony, error) {
	k := c.conversion()
	if k.Rounds {
		k = conversion{}
	}
	from := c.Column
	if c.mark.Meaning.From != 0 {
		got, err := db.Query(ctx, c.to, columnSQL, fmt.Append(nil, c.mark.Table), fmt.Append(nil, c.mark.Meaning.From))
		switch {
		case err != nil:
			return nil, err
		case len(got) > 0:
			from, _ = c.table.Column(string(got[0][2]))
		case !k.constant():
			k = conversion{}
		}
	}
	old := "t." + schema.QuoteIdent(from.Name)
	converted := k.of(old)
	if k.calculates() && c.BuiltinType != "" && from.BuiltinType != "" { // another cast may be a function of a user's
		converted += "::pg_catalog." + schema.QuoteIdent(c.BuiltinType)
	}
	ask := func(converted, covered string) (db.Rows, error) {
		return lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name), "NOT "+storedBy(c.mark.XID), db.StoredUnder+" <> 0", old, converted, covered)
	}
	got, err := ask(converted, k.covers(old))
	if rejected(err) { // the new type does not take one of the values
		got, err = ask("NULL", "false")
	}
	out := make([]*testimony, len(got))
	for i, row := range got {
		if row != nil {
			out[i] = &testimony{
				value: row[0], written: db.IsTrue(row[1]), foreign: db.IsTrue(row[1]) && db.IsTrue(row[2]),
				old: row[3], converted: row[4], covered: db.IsTrue(row[5]), constant: k.constant(),
			}
		}
	}
	return out, err
}

// verdict is the right value of a row with a stale one, if the evidence shows it.
func (t *trace) verdict(evidence string, said *testimony) (right []byte, known bool) {
	if said == nil {
		return nil, false
	}
	value := label(said.value)
	switch {
	case evidence == byOld:
		return said.converted, said.covered && (said.constant || !t.fresh[label(said.old)])
	case t.entangled:
		return said.value, t.fresh[value]
	case !t.stale[value]:
		return said.value, evidence != unwitnessed
	case evidence != byRow:
		return nil, false
	case len(t.writers) == 1 && !said.foreign:
		return said.value, true
	}
	return said.converted, said.covered // a stale value has come back to it
}
