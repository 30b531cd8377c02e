package constraints

import (
	"context"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/mesh"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

const (
	// Definitions are reused for readFor, and at least share times as long as it took to read them.
	readFor = time.Minute
	// barrierLimit bounds each wait for replication.
	barrierLimit = 30 * time.Second
)

// round checks what was written since the last one, and whether the known rows are mended.
func (w *Watch) round(ctx context.Context, g *mesh.Group) (err error) {
	written, unknown, back := w.take()
	defer func() {
		if err != nil {
			back()
		}
		if err != nil || len(written) == 0 {
			w.hangUp()
		}
	}()
	active := w.stirred(g) || len(written)+len(unknown) > 0 || w.roundFailed
	if active {
		if err := w.survey(ctx); err != nil {
			return err
		}
	}
	r := &round{Watch: w, group: g, suspects: map[*integrity.Constraint][]integrity.Offender{}}
	r.plan(written, unknown)
	if len(r.lookups)+len(r.due) == 0 && (!active || len(w.breaches)+len(w.awaiting) == 0) {
		return nil
	}
	if w.conn == nil || w.conn.IsClosed() {
		w.conn, err = w.o.Server.Session(ctx)
		if err != nil {
			return err
		}
	}
	return r.run(ctx)
}

func (w *Watch) hangUp() {
	if w.conn != nil {
		postgres.Hangup(w.conn)
		w.conn = nil
	}
}

// survey reads the stamps, and the definitions unless they can be reused.
func (w *Watch) survey(ctx context.Context) error {
	var stamps map[string]stamp
	if err := w.o.Server.JSON(ctx, &stamps, stampsSQL); err != nil {
		return err
	}
	changed, written := w.sweeps.count(stamps)
	w.used = w.used || written
	if changed {
		w.stale = time.Time{}
	}
	if len(stamps) == 0 {
		w.constraints = nil
	} else if w.stale.IsZero() || w.used && time.Now().After(w.stale) {
		if err := w.define(ctx); err != nil {
			return err
		}
	}
	w.breaches = slices.DeleteFunc(w.breaches, func(b integrity.Breach) bool { return !slices.ContainsFunc(w.constraints, b.Of) })
	return nil
}

func (w *Watch) define(ctx context.Context) error {
	began := time.Now()
	tables, err := w.o.Replicated(ctx)
	if err != nil {
		return err
	}
	conn, err := w.o.Server.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	read, err := integrity.ReadConstraints(ctx, conn, tables)
	if err == nil {
		w.constraints, w.used, w.stale = read, false, began.Add(max(readFor, share*time.Since(began)))
	}
	return err
}

// round is the work of one round.
type round struct {
	*Watch
	group *mesh.Group

	lookups []lookup
	due     []*integrity.Constraint
	// suspects violate their constraints, perhaps only while other changes are on their way.
	suspects map[*integrity.Constraint][]integrity.Offender
}

// lookup is written rows that may have broken a constraint.
type lookup struct {
	constraint *integrity.Constraint
	rows       bykey.RowSet
}

// plan decides what is looked up, and what is read.
func (r *round) plan(written []bykey.RowSet, unknown map[topology.TableName]bool) {
	now, byTable := time.Now(), map[topology.TableName][]bykey.RowSet{}
	for _, set := range written {
		byTable[set.Table] = append(byTable[set.Table], set)
	}
	for _, c := range r.constraints {
		s, followed := r.sweeps.of[c.OID], c.ShownByKeys()
		if s == nil {
			continue // younger than the stamps
		}
		for _, t := range tablesOf(c) {
			s.owed, followed = s.owed || unknown[t.Name], followed && r.o.Followed(t.Name)
			for _, set := range byTable[t.Name] {
				r.lookups = append(r.lookups, lookup{c, set})
			}
		}
		s.weigh(c, followed, now)
	}
	r.due = r.sweeps.due(r.constraints, now)
}

func tablesOf(c *integrity.Constraint) []*schema.Table {
	others := slices.DeleteFunc(slices.Clone(c.Parents), func(t *schema.Table) bool { return slices.Contains(c.Holders, t) })
	return append(others, c.Holders...)
}

func (r *round) run(ctx context.Context) error {
	if _, err := db.AskAll(ctx, r.conn, integrity.Reading(r.conn)); err != nil {
		return err
	}
	r.recheck(ctx)
	for _, c := range r.constraints {
		if rows := r.awaiting[c.OID]; len(rows) > 0 {
			r.suspects[c] = rows
		}
	}
	r.awaiting = nil
	if len(r.lookups)+len(r.due) > 0 {
		if err := r.search(ctx); err != nil {
			for c := range r.suspects {
				r.owe(c)
			}
			return err
		}
	}
	return r.confirm(ctx)
}

// search finds suspects.
func (r *round) search(ctx context.Context) error {
	// After one barrier the other nodes have these writes, and refuse what would clash with them. After another this
	// node has what they had accepted before.
	for range 2 {
		if err := r.barrier(ctx); err != nil {
			return err
		}
	}
	for _, l := range r.lookups {
		removed := bykey.MaybeRemoved(l.rows)
		found, err := l.constraint.Written(ctx, r.conn, l.rows.Table, l.rows.KeyColumns, l.rows.Keys, removed, mostRows+1)
		r.take(l.constraint, found, err)
	}
	r.sweep(ctx)
	return nil
}

func (r *round) barrier(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, barrierLimit)
	defer cancel()
	return r.group.Barrier(ctx)
}

// take notes the result of a check. A sweep makes up for one that has failed.
func (r *round) take(c *integrity.Constraint, found []integrity.Offender, err error) (ok bool) {
	r.note(c.OID, err)
	if err != nil {
		r.owe(c)
		r.stale = time.Time{} // it may have been altered
	}
	if len(found) > 0 && len(r.suspects[c]) <= mostRows {
		r.suspects[c] = append(r.suspects[c], found...)
	}
	return err == nil
}

func (r *round) owe(c *integrity.Constraint) {
	if s := r.sweeps.of[c.OID]; s != nil {
		s.owed, s.thorough = true, false
	}
}

// sweep reads a part of each table that is due in turn, for as long as there is credit.
func (r *round) sweep(ctx context.Context) {
	for len(r.due) > 0 && r.sweeps.credit > 0 && ctx.Err() == nil {
		c, began := r.due[0], time.Now()
		s := r.sweeps.of[c.OID]
		if s.page == 0 {
			s.owed, s.thorough, s.was, s.began = false, true, s.now, began
		}
		found, next, err := c.Scan(ctx, r.conn, s.page, mostRows+1)
		s.served, r.sweeps.credit, r.due = began, r.sweeps.credit-time.Since(began), r.due[1:]
		if r.take(c, found, err) {
			s.page = next
			if next > 0 {
				r.due = append(r.due, c)
			}
		}
	}
}

// recheck forgets the rows that are mended. Their table is read again then: they may only have got other keys, or
// there were more.
func (r *round) recheck(ctx context.Context) {
	for _, c := range r.constraints {
		i := slices.IndexFunc(r.breaches, func(b integrity.Breach) bool { return b.Of(c) })
		if i < 0 || len(r.breaches[i].Rows) == 0 || len(r.breaches[i].KeyColumns) == 0 && r.sweeps.credit <= 0 {
			continue
		}
		began, was := time.Now(), r.breaches[i]
		rows, err := c.Still(ctx, r.conn, was.Rows)
		r.sweeps.credit -= time.Since(began)
		if !r.take(c, nil, err) {
			continue
		}
		r.breaches[i] = c.Breach(rows, mostRows)
		r.breaches[i].More = was.More
		if len(rows) == 0 {
			r.owe(c)
		}
	}
	r.forget()
}

// forget drops the breaches of which no row is left, unless there may be more.
func (r *round) forget() {
	r.breaches = slices.DeleteFunc(r.breaches, func(b integrity.Breach) bool {
		c := r.constraints[slices.IndexFunc(r.constraints, b.Of)]
		s := r.sweeps.of[c.OID]
		return len(b.Rows) == 0 && (!b.More || !c.Valid || s == nil || s.exhausted())
	})
}

// confirm keeps the suspects that replication does not mend.
func (r *round) confirm(ctx context.Context) (err error) {
	defer r.forget()
	if len(r.suspects) > 0 {
		err = r.barrier(ctx)
	}
	for c, suspects := range r.suspects {
		var rows []integrity.Offender
		failed := err
		if failed == nil {
			rows, failed = c.Still(ctx, r.conn, suspects)
		}
		rows = r.unlessAwaiting(c, rows)
		crowded := len(suspects) > mostRows
		if failed != nil || crowded && len(rows) == 0 { // rows in flight may have hidden others
			r.owe(c)
		} else if len(rows) > 0 {
			r.add(c, rows, crowded)
		}
	}
	return err
}

// unlessAwaiting keeps back the children of duplicates, for a later round.
func (r *round) unlessAwaiting(c *integrity.Constraint, rows []integrity.Offender) (others []integrity.Offender) {
	g, _ := r.o.Mesh()
	awaits := c.Awaiting(append(r.group.Seen.Duplicates(), g.Seen.Duplicates()...))
	for _, row := range rows {
		if !awaits(row) {
			others = append(others, row)
			continue
		}
		if r.awaiting == nil {
			r.awaiting = map[string][]integrity.Offender{}
		}
		r.awaiting[c.OID] = append(r.awaiting[c.OID], row)
	}
	return others
}

func (r *round) add(c *integrity.Constraint, rows []integrity.Offender, more bool) {
	i := slices.IndexFunc(r.breaches, func(b integrity.Breach) bool { return b.Of(c) })
	if i < 0 {
		i, r.breaches = len(r.breaches), append(r.breaches, integrity.Breach{})
	}
	was := r.breaches[i]
	b := c.Breach(slices.Concat(was.Rows, rows), mostRows)
	b.More = b.More || more || was.More && len(was.Rows) > 0
	r.breaches[i] = b
	if len(was.Rows) == 0 {
		r.o.Log.Warn(b.Problem(), "such_as", b.Name(b.Rows[0]), "remedy", b.Remedy())
	}
}
