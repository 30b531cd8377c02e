package agreed_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
)

// schemaOf makes a node's schema from words such as "a:1" for table a with the OID 1, and "a:1:text" for one whose column has that type.
func schemaOf(node, tables string) *catalog.Snapshot {
	public := catalog.ID{Class: 2615, OID: 2200}
	objects := []*catalog.Object{{ID: public, Kind: catalog.Schema, Name: "public"}}
	for _, word := range strings.Fields(tables) {
		parts := append(strings.Split(word, ":"), "int")
		oid, _ := strconv.Atoi(parts[1])
		id := catalog.ID{Class: 1259, OID: uint32(oid)}
		objects = append(objects,
			&catalog.Object{ID: id, Kind: catalog.Table, Parent: public, Name: parts[0]},
			&catalog.Object{
				ID: catalog.ID{Class: id.Class, OID: id.OID, Sub: 1}, Kind: catalog.Column, Parent: id, Name: "c", Definition: parts[2], Shape: parts[2],
				Facts: map[catalog.Fact]string{catalog.Type: parts[2], catalog.BareType: parts[2]},
			})
	}
	return (&catalog.Snapshot{Database: node, Major: 18, Sign: node + tables}).With(objects)
}

// question reads "n1's tables | n2's | n3's". A node with "-" is away; one that begins with "!" was restored, with "?" is fenced off,
// and with "*" is another database.
func question(moment string) agreed.Question {
	q := agreed.Question{Now: map[string]agreed.Reading{}}
	for i, tables := range strings.Split(moment, "|") {
		node, tables := fmt.Sprint("n", i+1), strings.TrimSpace(tables)
		if tables == "-" {
			continue
		}
		r := agreed.Reading{Schema: schemaOf(node, strings.TrimLeft(tables, "!?*")), Continues: !strings.HasPrefix(tables, "!")}
		if strings.HasPrefix(tables, "*") {
			r.Schema.Database = "another"
		}
		q.Now[node] = r
		if !strings.HasPrefix(tables, "?") {
			q.Sound = append(q.Sound, node)
		}
	}
	return q
}

func TestDecide(t *testing.T) {
	t.Parallel()
	const same = "a:1 | a:1 | a:1"
	for _, c := range []struct {
		name    string
		moments []string
		want    string
	}{
		{"a new table", []string{same, "a:1 b:2 | a:1 | a:1"}, "n1>n2 create b, n1>n3 create b"},
		{"a rename", []string{same, "a:1 | b:1 | a:1"}, "n2>n1 rename b, n2>n3 rename b"},
		{"a drop", []string{same, "a:1 | a:1 | "}, "n3>n1 drop a, n3>n2 drop a"},
		{"by hand on each node", []string{same, "a:1 b:2 | a:1 | a:1", "a:1 b:2 | a:1 b:3 | a:1 b:4"}, ""},
		{"by hand, half-way", []string{same, "a:1 b:2 | a:1 b:3 | a:1"}, "n2>n3 create b, n1>n3 create b"},
		{"rolled back while the others followed", []string{same, "a:1 b:2 | a:1 | a:1", "a:1 | a:1 b:2 | a:1 b:2"}, "n1>n2 drop b, n1>n3 drop b"},
		{"renamed back while one followed", []string{same, "a:1 | a:1 | b:1", "a:1 | b:1 | a:1"}, "n3>n2 rename a, n2>n1 rename b"},
		{"renamed while the other followed", []string{same, "a:1 | a:1 b:2 | -", "a:1 b:2 | a:1 c:2 | -"}, "n2>n1 rename c"},
		{"read before and after a rebuild", []string{same, "a:1 b:3 c:4 | a:1 b:2 | -", "a:1 b:3 c:4 | a:1 b:3 c:4 | -"}, ""},
		{"and renamed after that", []string{same, "a:1 b:3 c:4 | a:1 b:2 | -", "a:1 d:3 c:4 | a:1 d:3 c:4 | -"}, ""},
		{"two authors", []string{same, "a:1 b:2 | a:1 c:2 | -"}, "n1>n2 create b, n2>n1 create c"},
		{"a conflict goes to nobody", []string{same, "a:1:text | a:1:bigint | a:1"}, "left n1>n2, left n2>n1"},
		{"at first sight", []string{"a:1 b:2 | a:1 | a:1"}, ""},
		{"at first sight, and a later change", []string{"a:1 b:2 | a:1 | -", "a:1 b:2 | a:1 c:2 | -"}, "n2>n1 create c"},
		{"away for two deployments", []string{same, "a:1 b:2 | a:1 b:2 | -", "a:1 c:2 | a:1 c:2 | -", "a:1 c:2 | - | a:1"}, "n1>n3 create c"},
		{"who has to follow comes last", []string{same, "a:1 b:2 | a:1 b:2 | -", "a:1 b:2 | a:1 | a:1"}, "n2>n1 drop b, n1>n3 create b"},
		{"fenced off", []string{same, "a:1 | a:1 | ?b:2"}, ""},
		{"fenced off, it drops nothing", []string{same, "b:2 | - | ?a:1"}, "n1>n3 create b"},
		{"restored", []string{same, "a:1 b:2 | a:1 b:2 | a:1 b:2", "a:1 b:2 | - | !a:1"}, "n1>n3 create b"},
		{"restored to before a rename", []string{same, "b:1 | b:1 | b:1", "b:1 | b:1 | !a:1", "b:1 | b:1 | a:1"}, ""},
		{"an empty server", []string{same, "a:1 | a:1 | *"}, ""},
		{"restored from a dump", []string{same, "a:2 | a:1 | -"}, "left n1>n2"},
		{"nothing else of a restore is carried", []string{"a:1 b:2 | a:1 b:2 | -", "a:3 old:2 | a:1 b:2 | -"}, "left n1>n2"},
		{"most tables dropped", []string{"a:1 b:2 c:3 | a:1 b:2 c:3 | -", " | a:1 b:2 c:3 | -"}, "left n1>n2"},
	} {
		file := filepath.Join(t.TempDir(), "agreed")
		var d agreed.Decision
		for _, moment := range c.moments { // the agent is restarted each time
			m, err := agreed.Open(file)
			q := question(moment)
			m.Learn(q.Now)
			d = m.Decide(q)
			if err != nil || m.Save(file) != nil {
				t.Fatal(c.name, err)
			}
		}
		if got := summary(d); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// n1 has made the table b and then dropped it. n2 has applied only the first of these.
func TestNodeThatTrailsIsNoAuthor(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		behind map[agreed.Pair]bool
		stuck  map[string][]string
		want   string
	}{
		{"the rest is coming", map[agreed.Pair]bool{{Node: "n2", Peer: "n1"}: true}, nil, ""},
		{"its link is stuck", nil, map[string][]string{"n2": {"drop"}}, "n1>n2 create c"},
		{"both links are stuck", nil, map[string][]string{"n1": {"other"}, "n2": {"drop"}}, "n1>n2 create c, n2>n1 create b"},
	} {
		m, q := agreed.New(), question("a:1 c:3 | a:1 b:2")
		m.Learn(question("a:1 | a:1").Now)
		m.Learn(q.Now)
		q.Behind, q.Stuck = c.behind, c.stuck
		if got := summary(m.Decide(q)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// What is left to a person although it does not count for the status is told only to an operator, and holds up nothing else.
func TestMinorChangesAreNotLeft(t *testing.T) {
	t.Parallel()
	privileges := func(_ string, s *catalog.Snapshot) {
		s.Objects = append(s.Objects, &catalog.Object{ID: catalog.ID{Class: 826, OID: 9}, Kind: catalog.Other, Name: "default acl for role app"})
	}
	comment := func(object int) func(string, *catalog.Snapshot) {
		return func(node string, s *catalog.Snapshot) {
			s.Objects[object].Settings = map[catalog.Setting]string{catalog.Comment: node}
		}
	}
	for _, c := range []struct {
		name, moment string
		nodes        []string
		change       func(string, *catalog.Snapshot)
		want         string
	}{
		{"default privileges", "a:1 | a:1", []string{"n1"}, privileges, ""},
		{"two comments", "a:1 | a:1", []string{"n1", "n2"}, comment(1), ""},
		{"two comments, and a type", "a:1:text | a:1", []string{"n1", "n2"}, comment(1), "n1>n2 alter column public.a.c"},
		{"two comments, and two types", "a:1:text | a:1:bigint", []string{"n1", "n2"}, comment(1), "left n1>n2, left n2>n1"},
		{"two comments, and a name", "b:1 | a:1", []string{"n1", "n2"}, comment(1), "left n1>n2, left n2>n1"},
		{"two comments on the schema", "a:1 b:2 | a:1", []string{"n1", "n2"}, comment(0), "n1>n2 create b"},
	} {
		m, q := agreed.New(), question(c.moment)
		m.Learn(question("a:1 | a:1").Now)
		for _, node := range c.nodes {
			c.change(node, q.Now[node].Schema)
			q.Now[node].Schema.Sign += " changed"
		}
		m.Learn(q.Now)
		if got := summary(m.Decide(q)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
		q.Confirmed = true
		if len(m.Decide(q).Left) == 0 {
			t.Errorf("%s: an operator is not told", c.name)
		}
	}
}

// The file has the bases of a large schema as edits of an earlier one.
func TestFileOfEdits(t *testing.T) {
	t.Parallel()
	var many string
	for i := range 100 {
		many += fmt.Sprintf(" t%d:%d", i, 100+i)
	}
	moment := func(n1, n2, n3 string) agreed.Question {
		return question(n1 + many + "|" + many + n2 + "|" + n3 + many)
	}
	m, file := agreed.New(), filepath.Join(t.TempDir(), "agreed")
	for _, q := range []agreed.Question{moment("a:1 b:2", " a:1 b:2", "a:1 b:2"), moment("c:1:text d:3", " c:1:text d:3", "a:1 b:2")} {
		m.Learn(q.Now)
		if err := m.Save(file); err != nil {
			t.Fatal(err)
		}
	}
	back, err := agreed.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	const want = "n1>n2 rename e, n1>n3 rename e, n1>n3 create d, n1>n3 alter column public.e.c, n1>n3 drop b"
	q := moment("e:1:text d:3", " c:1:text d:3", "a:1 b:2")
	q.Sound = []string{"n1", "n3"}
	for _, memory := range []*agreed.Memory{m, back} {
		memory.Learn(q.Now)
		if got := summary(memory.Decide(q)); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func summary(d agreed.Decision) string {
	var out []string
	for _, w := range d.Works {
		for _, l := range w.Targets {
			for _, c := range l.Changes {
				if c.Object().Kind == catalog.Table {
					out = append(out, fmt.Sprintf("%s>%s %s %s", w.Origin, l.Node, c.Op, c.Object().Name))
				} else if c.Op == "alter" {
					out = append(out, fmt.Sprintf("%s>%s %s", w.Origin, l.Node, c))
				}
			}
		}
	}
	for _, l := range d.Left {
		out = append(out, fmt.Sprintf("left %s>%s", l.Origin, l.Node))
	}
	return strings.Join(slices.Compact(out), ", ")
}

// The table b was replicated, and REASSIGN OWNED has given it to another role before any agent looked.
func TestPrimaryIsRightAboutANewObject(t *testing.T) {
	t.Parallel()
	for primary, want := range map[string]string{"": "", "n1": "n1>n2 alter b", "n2": "n2>n1 alter b"} {
		m := agreed.New()
		m.Learn(question("a:1 | a:1 | -").Now)
		q := question("a:1 b:2 | a:1 b:2 | -")
		q.Primary = primary
		for node, r := range q.Now {
			at := slices.IndexFunc(r.Schema.Objects, func(o *catalog.Object) bool { return o.Name == "b" })
			r.Schema.Objects[at].Settings = map[catalog.Setting]string{catalog.Owner: "owner on " + node}
		}
		m.Learn(q.Now)
		if got := summary(m.Decide(q)); got != want {
			t.Errorf("with the primary %q: %s, want %s", primary, got, want)
		}
	}
}

// The table b was dropped and made again on both nodes, and only then got an index that no trigger has recorded.
func TestChangeOfAMispairedTable(t *testing.T) {
	t.Parallel()
	m := agreed.New()
	m.Learn(question("a:1 | a:1 | -").Now)
	m.Learn(question("a:1 b:3 c:4 | a:1 b:2 | -").Now)
	q := question("a:1 b:3 c:4 | a:1 b:3 c:4 | -")
	r := q.Now["n1"]
	r.Schema = r.Schema.With(append(slices.Clone(r.Schema.Objects),
		&catalog.Object{ID: catalog.ID{Class: 1259, OID: 9}, Kind: catalog.Index, Parent: catalog.ID{Class: 1259, OID: 3}, Name: "i", Definition: "CREATE INDEX i ON public.b USING btree (c)"}))
	r.Schema.Sign = "with the index"
	q.Now["n1"] = r
	m.Learn(q.Now)
	d := m.Decide(q)
	if summary(d) != "" || len(d.Works) != 1 || d.Works[0].Targets[0].Changes[0].Object().Name != "i" {
		t.Errorf("%+v, want only the index", d)
	}
}
