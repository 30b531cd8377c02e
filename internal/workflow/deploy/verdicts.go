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
	if t.kept && !c.changesMeaning(func(evidence string) bool { return evidence != unwitnessed }) {
		for _, f := range c.followers {
			f.mark.Meaning.Evidence = byCast
		}
		return t, nil
	}
	v, err := t.judge(ctx)
	if err != nil {
		return nil, err
	}
	rows := slices.Collect(maps.Keys(v.right))
	for round, before := 0, int64(-1); round < staleRounds && c.replaced != before && len(rows) > 0; round++ {
		before = c.replaced
		for _, on := range c.all() {
			if err := r.replaceStale(ctx, c, on, rows, v.right); err != nil {
				return nil, err
			}
		}
		if err := r.barrier(ctx); err != nil {
			return nil, err
		}
	}
	return t, c.doubt(ctx, v.doubtful, func(row *trace, value string) bool {
		_, known := v.right[row]
		return row.suspect[value] || !known && row.stale[value]
	})
}

// doubt notes those of the rows whose value on the source is such a one. Nothing of the old shape has come back with a NULL.
func (c *columnCopies) doubt(ctx context.Context, rows []*trace, such func(row *trace, value string) bool) error {
	now, err := c.source.versions(ctx, keysOf(rows), "true")
	for i, v := range now {
		if v != nil && v.value != nil && such(rows[i], label(v.value)) {
			c.doubts[v.key.ID()] = v.key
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
	rows := slices.DeleteFunc(slices.Collect(maps.Values(t.traces)), func(row *trace) bool { return len(row.stale) == 0 })
	return c.doubt(ctx, rows, func(row *trace, value string) bool {
		return !row.fresh[value] && (len(values) > fewExceptions || slices.Contains(values, value))
	})
}

func (r *Run) replaceStale(ctx context.Context, c *columnCopies, on *columnCopy, all []*trace, right map[*trace][]byte) error {
	for rows := range slices.Chunk(all, valuesAtOnce) {
		has, err := on.versions(ctx, keysOf(rows), "true")
		if err != nil {
			return err
		}
		var wrong []replacement
		for i, row := range rows {
			if v := has[i]; v != nil && row.stale[label(v.value)] && label(v.value) != label(right[row]) {
				wrong = append(wrong, replacement{v, right[row], true})
			}
		}
		n, err := r.replace(ctx, on, wrong, "true", reasonOldShape)
		if c.replaced += n; err != nil {
			return err
		}
	}
	return nil
}

// verdicts say what is to become of a column's stale values.
type verdicts struct {
	// right has the value for each row of which it is known. doubtful are the others.
	right    map[*trace][]byte
	doubtful []*trace
}

// judge asks the writer of each stale value.
func (t *tracing) judge(ctx context.Context) (verdicts, error) {
	v := verdicts{right: map[*trace][]byte{}}
	byWriter := map[string][]*trace{}
	for _, id := range slices.Sorted(maps.Keys(t.traces)) {
		if row := t.traces[id]; len(row.stale) > 0 {
			byWriter[row.writer] = append(byWriter[row.writer], row)
		} else if len(row.suspect) > 0 {
			v.doubtful = append(v.doubtful, row)
		}
	}
	for _, writer := range t.followers {
		rows := byWriter[writer.node]
		said, err := writer.testimony(ctx, keysOf(rows))
		if err != nil {
			return v, postgres.Wrap(writer.node, err)
		}
		for i, row := range rows {
			right, known := row.verdict(writer.mark.Meaning.Evidence, said[i])
			if known {
				v.right[row] = right
			}
			if !known || len(row.suspect) > 0 {
				v.doubtful = append(v.doubtful, row)
			}
		}
	}
	return v, nil
}

func keysOf(rows []*trace) (keys []keyset.Key) {
	for _, row := range rows {
		keys = append(keys, row.key)
	}
	return keys
}

// testimony is a row on the node that wrote its stale value.
type testimony struct {
	// value is in the column. foreign is set if it has come from another node since this one followed.
	value   []byte
	foreign bool
	// converted is what the conversion makes of old, if it covers that. constant is set if old does not matter.
	old, converted    []byte
	covered, constant bool
}

// testimony returns nil for a row that is gone.
func (c *columnCopy) testimony(ctx context.Context, keys []keyset.Key) ([]*testimony, error) {
	var k conversion
	_ = json.Unmarshal([]byte(c.mark.Meaning.Conversion), &k) // without one no value is covered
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
		return lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name), "NOT "+storedBy(c.mark.XID)+" AND "+db.StoredUnder+" <> 0", old, converted, covered)
	}
	got, err := ask(converted, k.covers(old))
	if rejected(err) { // the new type does not take one of the values
		got, err = ask("NULL", "false")
	}
	out := make([]*testimony, len(got))
	for i, row := range got {
		if row != nil {
			out[i] = &testimony{value: row[0], foreign: db.IsTrue(row[1]), old: row[2], converted: row[3], covered: db.IsTrue(row[4]), constant: k.constant()}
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
