package verify

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/integrity"
	"healer/postgres"
	"healer/topology"
)

// breach is a broken constraint, on the nodes that have the same rows against it.
type breach struct {
	Nodes []string `json:"nodes"`
	integrity.Breach
	Remedy string `json:"remedy"`
}

// audit checks the constraints that apply workers do not.
type audit struct {
	*comparison
	settings *settings
	nodes    []*nodeAudit
	reading  *sync.WaitGroup
}

// nodeAudit is that of one node.
type nodeAudit struct {
	conn        *pgconn.PgConn
	constraints []*integrity.Constraint
	suspects    map[*integrity.Constraint][]integrity.Offender
	// problems are why constraints were not checked.
	problems []string
}

// beginAudit reads the constraints of the tables while the caller compares these. With --origin there are none: rows
// are carried then, and nothing is judged.
func (s *settings) beginAudit(ctx context.Context, m *comparison, tables []rowsync.Spec) audit {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Name
	}
	a := audit{comparison: m, settings: s, reading: new(sync.WaitGroup)}
	if s.origin != "" {
		return a
	}
	for range m.group.Nodes {
		a.nodes = append(a.nodes, &nodeAudit{suspects: map[*integrity.Constraint][]integrity.Offender{}})
	}
	a.reading.Go(func() {
		a.each(func(node string, n *nodeAudit) (err error) {
			n.conn, err = m.group.Session(ctx, node)
			if err == nil {
				n.constraints, err = integrity.ReadConstraints(ctx, n.conn, names)
			}
			return err
		})
	})
	return a
}

func (a audit) close() {
	a.reading.Wait()
	for _, n := range a.nodes {
		if n.conn != nil {
			postgres.Hangup(n.conn)
		}
	}
}

// each works on all nodes side by side. An error is a problem of its node.
func (a audit) each(work func(node string, n *nodeAudit) error) {
	var all sync.WaitGroup
	for i, n := range a.nodes {
		all.Go(func() { n.note(work(a.group.Nodes[i].Name, n)) })
	}
	all.Wait()
}

func (n *nodeAudit) note(err error) {
	if postgres.Is(err, "42501") {
		err = fmt.Errorf("%w; Healer's role lacks a privilege: as a superuser, run the SQL that healer grants --readable prints", err)
	}
	if err != nil {
		n.problems = append(n.problems, err.Error())
	}
}

// check adds its result to the document.
func (a audit) check(ctx context.Context, doc *document) {
	a.reading.Wait()
	a.each(func(_ string, n *nodeAudit) error {
		for _, c := range n.constraints {
			if c.Valid {
				n.note(a.scan(ctx, n, c))
			}
		}
		return nil
	})
	if slices.ContainsFunc(a.nodes, func(n *nodeAudit) bool { return len(n.suspects) > 0 }) {
		a.confirm(ctx)
	}
	for i, n := range a.nodes {
		n.report(doc, a.group.Nodes[i].Name, a.settings.MaxDifferences)
	}
}

func (a audit) scan(ctx context.Context, n *nodeAudit, c *integrity.Constraint) error {
	most := a.settings.MaxDifferences + 1
	for page := int64(0); ; {
		found, next, err := c.Scan(ctx, n.conn, page, most-len(n.suspects[c]))
		found = slices.DeleteFunc(found, c.Awaiting(a.group.Seen.Duplicates()))
		if len(found) > 0 {
			n.suspects[c] = append(n.suspects[c], found...)
		}
		page = next
		if err != nil || page == 0 || len(n.suspects[c]) == most {
			return err
		}
		if err := postgres.Pause(ctx, a.settings.Pause); err != nil {
			return err
		}
	}
}

// confirm keeps the suspects that are still there when replication has caught up.
func (a audit) confirm(ctx context.Context) {
	late := a.barrier(ctx)
	a.each(func(_ string, n *nodeAudit) error {
		if late != nil && len(n.suspects) > 0 {
			clear(n.suspects)
			return fmt.Errorf("replication lags, and the changes still under way may correct the violations seen so far; check again when it has caught up: %w", late)
		}
		for c, suspects := range n.suspects {
			rows, err := c.Still(ctx, n.conn, suspects)
			n.note(err)
			n.suspects[c] = rows
		}
		return nil
	})
}

func (n *nodeAudit) report(doc *document, node string, most int) {
	for _, problem := range n.problems {
		doc.Unchecked = append(doc.Unchecked, node+": "+problem)
	}
	for _, c := range n.constraints {
		if note := "constraint " + c.Name + " of " + c.Table.Name.String() + " is NOT VALID, and was not checked"; !c.Valid && !slices.Contains(doc.Notes, note) {
			doc.Notes = append(doc.Notes, note)
		}
		if len(n.suspects[c]) == 0 {
			continue
		}
		found := c.Breach(n.suspects[c], most)
		i := slices.IndexFunc(doc.Broken, func(b breach) bool { return reflect.DeepEqual(b.Breach, found) })
		if i < 0 {
			i, doc.Broken = len(doc.Broken), append(doc.Broken, breach{Breach: found, Remedy: found.Remedy()})
		}
		doc.Broken[i].Nodes = append(doc.Broken[i].Nodes, node)
	}
}

// aboutConstraints are the warnings about them, with a line for each row.
func (d document) aboutConstraints() (out []string) {
	for _, b := range d.Broken {
		out = append(out, "BROKEN CONSTRAINT on "+strings.Join(b.Nodes, ", ")+": "+b.Problem()+"; "+b.Remedy)
		for _, row := range b.Rows {
			out = append(out, "  "+b.Name(row))
		}
		if b.More {
			out = append(out, "  and more (--max-differences)")
		}
	}
	for _, why := range d.Unchecked {
		out = append(out, "CONSTRAINTS NOT CHECKED on "+why)
	}
	return out
}

// butConstraints ends a verdict.
func (d document) butConstraints() string {
	switch {
	case len(d.Broken) > 0:
		return ", WITH BROKEN CONSTRAINTS"
	case len(d.Unchecked) > 0:
		return ", WITH UNCHECKED CONSTRAINTS"
	}
	return ""
}
