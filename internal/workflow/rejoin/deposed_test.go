package rejoin

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/lab/localpg"
	"healer/internal/rules/term"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// deposed is a mesh in which n2 has succeeded n1, and the survivors are fenced off from it.
type deposed struct {
	workflowtest.Lab
	ctx       context.Context
	oneWriter bool
	policy    conflict.Resolution
	// engine is that of the next run, lost the nodes that it does not see.
	engine Engine
	lost   []string
	// closed are the nodes that a run has made read-only.
	closed []string
}

const tailSchema = `
create table account (id int primary key, balance int);
create table person (id int primary key, name text unique);
create table pet (id int primary key, owner int references person);
create table pair (id int primary key, a int, b int);
alter table pair replica identity full;
create table note (body text);
alter table note replica identity full`

// depose cuts n1 off, after it has sent its first rows and whatever before writes.
func depose(t *testing.T, oneWriter bool, before ...string) *deposed {
	d := withRows(t, oneWriter, before...)
	d.cutOff()
	return d
}

// withRows is the mesh before that.
func withRows(t *testing.T, oneWriter bool, before ...string) *deposed {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	t.Cleanup(cancel)
	d := &deposed{Lab: workflowtest.With(ctx, t, localpg.Options{Schema: []string{tailSchema}}), ctx: ctx, oneWriter: oneWriter}
	d.engine = d.Engine
	d.Exec("n1", `insert into account select i, 1000 from generate_series(1, 9) i;
		insert into person values (1, 'ann'), (2, 'bob'), (3, 'cy'); insert into note values ('old'), ('old')`)
	for _, sql := range before {
		d.Exec("n1", sql)
	}
	d.CaughtUp()
	return d
}

func (d *deposed) cutOff() {
	obs := d.Engine.ObserveAll(d.ctx)
	for _, name := range []string{"n2", "n3"} {
		n, _ := obs.Node(name)
		old, _ := obs.Node("n1")
		sub, _ := n.From("n1")
		_, err := d.Engine.Fence(d.ctx, name, sub, old.Identity)
		d.Must(err)
		d.Exec("n1", `alter subscription sub_n1_from_`+name+` disable`)
		from, err := d.Engine.Flush(d.ctx, name)
		d.Must(err)
		d.Exec(name, `select pg_replication_origin_create($1)`,
			mark.OwedRowsOf(d.Servers[name].Database(), "n1", "n1")+term.Deposed{From: from, End: sub.Progress}.Rows())
	}
}

// commits runs each statement as a transaction of a client.
func (d *deposed) commits(node string, all ...string) {
	for _, sql := range all {
		d.Exec(node, sql)
	}
}

func transfer(from, to, amount int) string {
	return fmt.Sprintf(`update account set balance = balance - %[3]d where id = %[1]d; update account set balance = balance + %[3]d where id = %[2]d`, from, to, amount)
}

// reconnect lets n1 read its backlog.
func (d *deposed) reconnect() {
	d.commits("n1", `alter subscription sub_n1_from_n2 enable`, `alter subscription sub_n1_from_n3 enable`)
}

// newRun is the run of a new agent. The caller must close it.
func (d *deposed) newRun() *Run {
	gaps, waiter := d.Parts(d.ctx, d.Engine, d.lost...)
	r := New(d.engine, gaps, waiter, nil)
	r.Conflicts = d.policy
	r.Links = linkheal.NewResolver(d.Engine, r.Nodes)
	r.Terms = &Terms{OneWriter: d.oneWriter, Primary: func() string { return "n2" }}
	r.DeliversUnsent = true
	r.Terms.ByColumn = len(d.Config.ByColumn) > 0
	r.Terms.ReadOnly = func(_ context.Context, node string) error {
		d.closed = append(d.closed, node)
		return nil
	}
	return r
}

// run does what a new agent would: it takes n1 back on these readers, and then compares.
func (d *deposed) run(readers ...string) (said string, _ error) {
	r := d.newRun()
	defer r.Close(d.ctx)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: readers, Readers: readers}
	for _, reader := range readers {
		res, err := r.applyUnfence(d.ctx, p, planner.Step{Node: reader})
		said += res.Evidence + "\n"
		if err != nil {
			return said, err
		}
	}
	for _, reader := range readers {
		d.Must(r.drain(d.ctx, p, reader))
	}
	p.Survivors = r.Alive([]string{"n2", "n3"})
	_, err := r.applyCompare(d.ctx, p, planner.Step{})
	return said, err
}

// rejoin takes n1 back, and checks what the run says, and that no mark is left.
func (d *deposed) rejoin(says string) {
	d.Helper()
	d.reconnect()
	said, err := d.run("n2", "n3")
	d.Must(err)
	if !strings.Contains(said, says) {
		d.Errorf("the run says %q, want %q", said, says)
	}
	d.settled()
}

func (d *deposed) settled() {
	d.Helper()
	d.NothingOwed(d.ctx, d.T)
	d.have(`select count(*) from pg_replication_origin where roname ~ '^healer:(tail|fence|link):'`, "0")
	d.Exec("n1", `insert into t values (999, 'back')`)
	d.CaughtUp()
	d.have(`select v from t where id = 999`, "back")
}

// have checks the result of a query on all nodes.
func (d *deposed) have(query, want string) {
	d.Helper()
	for _, n := range d.Mesh.Names() {
		if got := d.Text(n, `select coalesce(string_agg(q::text, ' ' order by q), '') from (`+query+`) q`); strings.NewReplacer("(", "", ")", "").Replace(got) != want {
			d.Errorf("%s has %s for %s, want %s", n, got, query, want)
		}
	}
}

// leftOut lists the saved changes of a table.
func (d *deposed) leftOut(table string) (out []string) {
	dir := d.Repairs.Store().Dir
	ids, err := saved.IDs(dir)
	d.Must(err)
	for _, id := range ids {
		file, err := saved.Open(dir, id)
		d.Must(err)
		d.Must(file.Each(topology.TableName{Schema: "public", Name: table}, func(s gate.Saved) error {
			if s.Reason == string(conflict.LeftOut) {
				out = append(out, fmt.Sprintf("%s %s %s", s.Fate, s.Key, s.Values))
			}
			return nil
		}))
	}
	return out
}
