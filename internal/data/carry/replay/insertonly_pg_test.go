package replay

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/schema"
	"healer/topology"
)

// PostgreSQL replicates the inserts into all these tables, but refuses to update some. It then refuses an upsert too.
func TestTablesThatTakeOnlyInserts(t *testing.T) {
	t.Parallel()
	const (
		stored = `alter table %[1]s add g int not null generated always as (id * 2) stored; `
		full   = `alter table %[1]s replica identity full; `
		listed = `create publication %[1]s for table %[1]s `
	)
	tables := map[string]string{
		"stored":         stored,
		"stored_full":    stored + full,
		"dropped_full":   stored + full + `alter table %[1]s drop g`,
		"key_listed":     listed + `(id)`,
		"key_unlisted":   listed + `(v)`,
		"listed_full":    full + listed + `(id, v)`,
		"key_filtered":   listed + `where (id > 0)`,
		"other_filtered": listed + `where (id > 0 and v > 0)`,
		"filtered_full":  full + listed + `where (v > 0)`,
		"index_listed": `alter table %[1]s alter v set not null; create unique index by_v on %[1]s (v) include (id);
			alter table %[1]s replica identity using index by_v; ` + listed + `(v)`,
		"deferred_key": `alter table %[1]s drop constraint %[1]s_pkey, add primary key (id) deferrable`,
		"no_updates":   listed + `where (v > 0) with (publish = 'insert')`,
	}
	if pgtest.Major(t) >= 18 {
		tables["virtual_full"] = full + `alter table %[1]s add g int generated always as (id * 2) virtual`
	}
	definitions := make([]string, 0, len(tables))
	for name, more := range tables {
		definitions = append(definitions, fmt.Sprintf(`create table %[1]s (id int primary key, v int); `+more, name))
	}
	l := newLab(t, definitions)
	for name := range tables {
		l.Exec("n1", fmt.Sprintf(`insert into %[1]s values (1, 1); truncate %[1]s; insert into %[1]s values (2, 2)`, name))
	}
	l.lose()
	_, _, err := l.replay()
	l.Must(err)
	conn := l.connect("n3", "")
	for name := range tables {
		if rows := l.Text("n3", `select string_agg(id::text, ' ') from `+name); rows != "2" {
			t.Errorf("%s has the rows %q, want 2", name, rows)
		}
		table, err := schema.ReadTable(l.Context(), conn, topology.TableName{Schema: "public", Name: name})
		l.Must(err)
		refusal := conn.Exec(l.Context(), `update `+name+` set v = 0 where false`).Close()
		if table.HasReplicaIdentity != (refusal == nil) {
			t.Errorf("%s: HasReplicaIdentity is %v, but an update returns %v", name, table.HasReplicaIdentity, refusal)
		}
	}
}
