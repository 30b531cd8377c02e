package member

import (
	"slices"
	"strings"
	"testing"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// replacementLab has the replacement of n2's schema with n1's, by a role that is no superuser.
func replacementLab(t *testing.T) (pgtest.Lab, *replacing) {
	t.Helper()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Tables: []string{"item"}, Schema: []string{
		`CREATE ROLE "An app"; CREATE ROLE reports; CREATE ROLE healer LOGIN IN ROLE "An app";
		GRANT SET ON PARAMETER session_replication_role TO healer;
		GRANT EXECUTE ON FUNCTION pg_replication_origin_oid TO healer;
		DO $$ BEGIN EXECUTE format('ALTER DATABASE %I OWNER TO "An app"', current_database()); END $$;
		CREATE EXTENSION postgres_fdw; GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO "An app";
		SET ROLE "An app"; CREATE TABLE item (id int PRIMARY KEY); CREATE EXTENSION citext VERSION '1.4';
		CREATE SERVER billing FOREIGN DATA WRAPPER postgres_fdw; RESET ROLE`,
	}})
	o := Options{Config: &config.Config{}, Servers: map[string]*postgres.Server{}}
	o.Fill.Bin = l.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	for _, n := range l.Mesh.Nodes() {
		l.Exec(n.Name(), `ALTER PUBLICATION mesh OWNER TO "An app"`)
		dsn := n.DSN() + " user=healer"
		server, err := postgres.Open(n.Name(), dsn)
		l.Must(err)
		t.Cleanup(server.Close)
		o.Servers[n.Name()] = server
		o.Config.Nodes = append(o.Config.Nodes, config.Node{Name: n.Name(), DSN: dsn})
	}
	return l, &replacing{filling: &filling{run: &run{Options: o, source: "n1", node: "n2", peers: []string{"n1"}}}}
}

func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

func TestRebuildBringsWhatADumpLeavesOut(t *testing.T) {
	t.Parallel()
	l, r := replacementLab(t)
	l.Exec("n1", `CREATE USER MAPPING FOR "An app" SERVER billing OPTIONS (user 'u', password 'hush=''\$$');
		CREATE USER MAPPING FOR PUBLIC SERVER billing OPTIONS (user 'guest');
		CREATE USER MAPPING FOR healer SERVER billing;
		ALTER EXTENSION citext UPDATE TO '1.5'; REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC;
		GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO reports`)
	d, err := r.dumpSource(t.Context())
	l.Must(err)
	if strings.Contains(d.beforeRows, "hush") {
		t.Error("the script contains a password")
	}
	parts, err := r.replacement(t.Context(), d)
	l.Must(err)
	l.Must(r.try(t.Context(), "n2", parts, "COMMIT"))
	for _, sql := range []string{
		"SELECT array_agg((usename, srvname, umoptions) ORDER BY usename)::text FROM pg_user_mappings",
		"SELECT extversion FROM pg_extension WHERE extname = 'citext'",
	} {
		if got, want := l.Text("n2", sql), l.Text("n1", sql); got != want {
			t.Errorf("n2 has %s, want %s", got, want)
		}
	}

	l.Must(r.nameLackingGrants(t.Context()))
	const lacking = "WRITE; GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO reports; " +
		"REVOKE EXECUTE ON ROUTINE pg_catalog.pg_sleep(double precision) FROM PUBLIC; COMMIT"
	if !slices.ContainsFunc(r.result.Notes, func(note string) bool { return strings.HasSuffix(note, lacking) }) {
		t.Errorf("got the notes %q, want one with %s", r.result.Notes, lacking)
	}
}

func TestRebuildRefusesWhatItCannotReproduce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l, r := replacementLab(t)
	ctx := t.Context()

	l.Exec("n1", "CREATE USER MAPPING FOR reports SERVER billing OPTIONS (user 'r')")
	wantError(t, r.rehearseReplacing(ctx), "user mapping for reports on server billing")
	l.Exec("n1", "GRANT reports TO healer")
	_, err := r.readUserMappings(ctx)
	wantError(t, err, "user mapping for reports on server billing")
	l.Exec("n1", "GRANT USAGE ON FOREIGN SERVER billing TO reports")

	l.Exec("n2", "CREATE PUBLICATION cdc FOR TABLE item")
	r.seen.Nodes = []topology.NodeState{{Name: "n2", Subscriptions: []topology.Subscription{{Name: "sub_n2_from_n1"}}}}
	wantError(t, r.rehearseReplacing(ctx), `publication "cdc"`, `subscription "sub_n2_from_n1"`)
	l.Exec("n2", "DROP PUBLICATION cdc")
	r.seen.Nodes[0].Subscriptions[0].Provider = "n1"

	l.Exec("n2", "CREATE TABLE jobs (id int PRIMARY KEY REFERENCES item); ALTER EXTENSION citext ADD TABLE jobs")
	wantError(t, r.rehearseReplacing(ctx), "would destroy constraint jobs_id_fkey")
	l.Exec("n2", "ALTER TABLE jobs DROP CONSTRAINT jobs_id_fkey")
	l.Must(r.rehearseReplacing(ctx))

	r.to = map[string]engine.Link{"n1": {Slot: "sub_n2_from_n1"}}
	r.back = map[string]engine.Link{"n1": {Slot: "archive"}}
	l.Must(r.ownSlots(ctx))
	l.Exec("n2", "SELECT pg_create_physical_replication_slot('archive')")
	wantError(t, r.ownSlots(ctx), `slot "archive"`)
}
