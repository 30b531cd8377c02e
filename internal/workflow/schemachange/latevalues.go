package schemachange

import (
	"context"
	"maps"
	"slices"

	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/postgres"
)

// A value is stale if it was written before its node changed the column's meaning, and another node has stored it after
// that change. The correct value is certain if the writer has converted the row with the real statement, and no client
// has built on the stale one. All nodes then get the writer's value. Any other such row is saved and reported.

// lateRow is a row that may have a stale value.
type lateRow struct {
	// version is the last late write.
	version
	arrivals []*arrival
	// unclear is set if the correct value cannot be known.
	unclear bool
}

// arrival is a late write as another node has stored it. builtOn is set if a client there has then changed the value.
type arrival struct {
	version
	builtOn bool
}

func (row *lateRow) isStale(value []byte) bool {
	return slices.ContainsFunc(row.arrivals, func(a *arrival) bool { return label(a.value) == label(value) })
}

// lateRows has the late rows of one column, by key.
type lateRows map[string]*lateRow

func (all lateRows) add(w write) *lateRow {
	id := w.key.ID()
	if all[id] == nil {
		all[id] = &lateRow{version: w.version}
	}
	if w.by.At > all[id].by.At {
		all[id].version = w.version
	}
	return all[id]
}

func (all lateRows) keys() (keys []keyset.Key) {
	for _, row := range all {
		keys = append(keys, row.key)
	}
	return keys
}

// findLate waits for replication, and returns the rows in which some node has stored a stale value.
func (r *Run) findLate(ctx context.Context, c *columnCopies) (lateRows, error) {
	if err := r.barrier(ctx); err != nil {
		return nil, err
	}
	rows := lateRows{}
	for _, on := range append([]*columnCopy{c.source}, c.targets...) {
		if err := r.findArrivals(ctx, c, on, rows); err != nil {
			return nil, err
		}
	}
	for _, writer := range c.all() {
		if len(rows) == 0 || !c.converts() {
			break
		}
		if err := r.askWriter(ctx, c, writer, rows); err != nil {
			return nil, postgres.Wrap(writer.node, err)
		}
	}
	// A second conversion turns a stale value into another one, which the WAL does not show.
	twice := slices.ContainsFunc(c.targets, func(f *columnCopy) bool { return f.twice })
	for _, row := range rows {
		builtOn := slices.ContainsFunc(row.arrivals, func(a *arrival) bool { return a.builtOn })
		row.unclear = row.unclear || builtOn || twice
	}
	return rows, nil
}

// findArrivals adds the late writes that one node has stored, and the rows whose mere cast its clients have replicated.
func (r *Run) findArrivals(ctx context.Context, c *columnCopies, on *columnCopy, rows lateRows) error {
	cast := on.first && onlyCast(on.mark.Meaning)
	last := map[string]*arrival{}
	note := func(w write) {
		precedes := !w.after || w.by.Author == on.mark.Author && !w.copied // the origin has converted its own rows
		if precedes && w.by.At <= c.changedAt(w.by.Author) {
			delete(last, w.key.ID())
			return
		}
		before, now := last[w.key.ID()], &arrival{version: w.version}
		own := w.by.Author == on.node && !w.copied
		switch {
		case !own && w.after && c.isLate(w, on):
			row := rows.add(w)
			row.arrivals = append(row.arrivals, now)
		case before != nil && label(before.value) == label(w.value):
			return
		case before != nil && own:
			before.builtOn = true
		case own && cast && !w.inserted:
			rows.add(w).unclear = true
		}
		last[w.key.ID()] = now
	}
	err := r.locateChange(ctx, on)
	if err == nil {
		err = r.eachWrite(ctx, on, note)
	}
	if err := r.withoutHistory(on, err); err != nil || on.commit != 0 {
		return postgres.Wrap(on.node, err)
	}
	return r.eachVersion(ctx, on, note) // the WAL may not reach back to the change
}

// askWriter compares the late rows with what a node has written. That shows which were converted on delivery, and which
// the node has converted twice, because a value with the new meaning had overtaken the migration.
func (r *Run) askWriter(ctx context.Context, c *columnCopies, writer *columnCopy, rows lateRows) error {
	written := map[string][]write{}
	err := r.eachWrite(ctx, writer, func(w write) {
		id := w.key.ID()
		same := func(o write) bool { return label(o.value) == label(w.value) }
		switch old := w.by.At <= c.changedAt(w.by.Author); {
		case rows[id] == nil:
		case old && w.by.Author == writer.node && !w.copied:
			written[id] = append(written[id], w)
		case old || w.after || !writer.first:
		case rows[id].by.Author == writer.node && !slices.ContainsFunc(written[id], same):
			rows[id].unclear = true
		}
	})
	if err != nil {
		return r.withoutHistory(writer, err)
	}
	parsed, err := writer.parse(ctx, slices.Concat(slices.Collect(maps.Values(written))...))
	for id, writes := range written {
		row := rows[id]
		row.arrivals = slices.DeleteFunc(row.arrivals, func(a *arrival) bool { return a.converted(writes, parsed) })
		if last := writes[len(writes)-1]; last.by == row.by {
			row.value = last.value
		}
	}
	return err
}

// converted reports whether the value is not one that its transaction has written.
func (a *arrival) converted(writes []write, parsed map[string]string) (found bool) {
	for _, w := range writes {
		if w.by != a.by {
			continue
		}
		raw, known := parsed[label(w.value)]
		if !known || !w.verbatim || raw == label(a.value) {
			return false
		}
		found = true
	}
	return found
}

// parse returns, by label, what an apply worker makes of old values in the column's new type, as 5.00 of 5. It has no
// answer if the type rejects one, or if its input may depend on the worker's settings.
func (c *columnCopy) parse(ctx context.Context, writes []write) (map[string]string, error) {
	plain := []string{"int2", "int4", "int8", "numeric", "float4", "float8", "bool", "text", "varchar", "uuid", "jsonb"}
	parsed := map[string]string{}
	if len(writes) == 0 || !slices.Contains(plain, c.BuiltinType) {
		return parsed, nil
	}
	var values db.Rows
	for _, w := range writes {
		values = append(values, [][]byte{w.value})
	}
	got, err := db.Query(ctx, c.to, "SELECT v, v::"+c.exactType+" FROM "+unnested(values)+" v")
	if rejected(err) {
		return parsed, nil
	}
	for _, row := range got {
		parsed[label(row[0])] = label(row[1])
	}
	return parsed, err
}

// correctLate gives all nodes the writers' values where those are certain, and notes them in c.right.
func (r *Run) correctLate(ctx context.Context, c *columnCopies, rows lateRows) error {
	for _, writer := range c.all() {
		has, err := writer.versions(ctx, rows.keys(), "true")
		if err != nil {
			return err
		}
		for _, v := range present(has) {
			row := rows[v.key.ID()]
			untouched := !v.written && v.by.Author != db.Deployment
			proven := untouched || !row.isStale(v.value) // otherwise the stale value has come back
			if proven && !row.unclear && row.by.Author == writer.node {
				c.right[v.key.ID()] = v.value
			}
		}
	}
	const rounds = 4 // clients may be writing a stale value back
	for range rounds {
		before := c.replaced
		for _, on := range c.all() {
			if err := r.replaceStale(ctx, c, on, rows); err != nil {
				return err
			}
		}
		if err := r.barrier(ctx); err != nil || c.replaced == before {
			return err
		}
	}
	return nil
}

// stale returns a node's versions of the late rows that have a stale value, unless that is also the correct one.
func (c *columnCopies) stale(ctx context.Context, on *columnCopy, rows lateRows) ([]*version, error) {
	has, err := on.versions(ctx, rows.keys(), "true")
	return slices.DeleteFunc(present(has), func(v *version) bool {
		right, known := c.right[v.key.ID()]
		return !rows[v.key.ID()].isStale(v.value) || known && label(right) == label(v.value)
	}), err
}

func (r *Run) replaceStale(ctx context.Context, c *columnCopies, on *columnCopy, rows lateRows) error {
	stale, err := c.stale(ctx, on, rows)
	if err != nil {
		return err
	}
	var wrong []replacement
	for _, v := range stale {
		if right, known := c.right[v.key.ID()]; known {
			wrong = append(wrong, replacement{v, right, true})
		}
	}
	for batch := range slices.Chunk(wrong, valuesAtOnce) {
		n, err := r.replace(ctx, on, batch, "true", reasonOldShape)
		c.replaced += n
		if err != nil {
			return err
		}
	}
	return nil
}

// leftInDoubt saves the late rows, and returns those that are not certainly correct on all nodes. It searches anew,
// because clients have gone on writing.
func (r *Run) leftInDoubt(ctx context.Context, c *columnCopies) (lateRows, error) {
	rows, err := r.findLate(ctx, c)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	for _, on := range c.all() {
		stale, err := c.stale(ctx, on, rows)
		if err != nil {
			return nil, err
		}
		for _, v := range stale {
			rows[v.key.ID()].unclear = true
		}
	}
	var saved []gate.Saved
	for _, row := range rows {
		saved = append(saved, c.source.saved(&row.version, gate.Discarded, reasonOldShape))
	}
	maps.DeleteFunc(rows, func(_ string, row *lateRow) bool { return !row.unclear })
	return rows, r.nodes.Repair.Save(ctx, saved)
}
