package nodes_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// rewound is a mesh with agents, one of whose nodes goes back to a point in time.
type rewound struct {
	*lab
	cluster   *localcluster.Cluster
	oneWriter bool
	// bin has PostgreSQL's programs. The servers can read dir.
	bin, dir string
}

func newRewound(t *testing.T, settings string) *rewound {
	t.Helper()
	s := &rewound{oneWriter: strings.Contains(settings, "writers: primary"), lab: &lab{Lab: pgtest.NewLab(t, localpg.Options{
		Schema: []string{`CREATE ROLE app LOGIN; ALTER DATABASE app OWNER TO app`},
		Conf:   map[string]string{"wal_keep_size": "1GB", "full_page_writes": "on"},
	})}}
	programs, err := localpg.Find(s.Mesh.Node("n1").Major())
	s.Must(err)
	dir, remove, err := localpg.TempDir(t.Context(), "healer-restore-", func(string) {})
	s.Must(err)
	t.Cleanup(remove)
	s.bin, s.dir = programs.BinDir, dir
	s.Must(agenttest.Build(filepath.Join(dir, "healer")))
	s.cluster = agenttest.Cluster(t, s.Mesh, localcluster.Options{
		Program: filepath.Join(dir, "healer"), Settings: "profile: hands_off\nmode: auto\nddl_triggers: true\n" + settings,
	})
	s.file = s.cluster.Path()
	s.Must(s.cluster.StartAgents())
	s.healthy()
	for _, n := range s.Mesh.Names() {
		s.Eventually(n+" records migrations", func() error { return s.Mesh.Exec(t.Context(), n, "SELECT 1 / healer_ddl.active()::int") })
	}
	return s
}

func (s *rewound) healthy() {
	s.Helper()
	s.Must(localcluster.AwaitWithin(s.Context(), 90*time.Second, s.cluster.Healthy))
}

// writers waits for the nodes that clients may write to.
func (s *rewound) writers() (nodes []string) {
	s.Helper()
	if !s.oneWriter {
		return s.Mesh.Names()
	}
	s.Eventually("there is a primary", func() error {
		status, err := s.cluster.Status(s.Context(), "n3")
		if err != nil || status.Primary.Node == "" {
			return fmt.Errorf("%+v, %w", status.Primary, err)
		}
		nodes = []string{status.Primary.Node}
		return s.Mesh.Exec(s.Context(), nodes[0], "SELECT 1 / (current_setting('transaction_read_only') = 'off')::int")
	})
	return nodes
}

// write runs statements as the application, and waits until they are on all nodes.
func (s *rewound) write(node string, statements ...string) {
	s.Helper()
	for _, sql := range statements {
		s.Exec(node, "BEGIN; SET LOCAL ROLE app; "+sql+"; COMMIT")
	}
	s.CaughtUp()
}

func (s *rewound) order() {
	s.Helper()
	for _, n := range s.writers() {
		s.write(n, "INSERT INTO orders (invoice) SELECT nextval('invoices') FROM generate_series(1, 20)")
	}
}

func (s *rewound) program(name string, args ...string) string {
	s.Helper()
	out, err := exec.CommandContext(s.Context(), name, args...).CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", name, err, out)
	}
	return string(out)
}

func (s *rewound) backUp(node string) {
	s.Helper()
	server, to := s.Mesh.Node(node), filepath.Join(s.dir, "base")
	s.program(filepath.Join(s.bin, "pg_basebackup"), "--dbname", server.DSN(), "--checkpoint=fast", "--no-sync", "--pgdata", to)
	s.program("chown", "-R", "--reference", server.DataDir(), to)
}

// recoverTo replaces a node by its backup, which replays the node's WAL up to a restore point and pauses there.
func (s *rewound) recoverTo(node, point string) {
	s.Helper()
	server, old := s.Mesh.Node(node), filepath.Join(s.dir, "old")
	s.Must(server.Kill(s.Context()), server.Save(old), server.Restore(filepath.Join(s.dir, "base")))
	s.Must(os.WriteFile(filepath.Join(server.DataDir(), "recovery.signal"), nil, 0o644)) //nolint:gosec // the server's user reads it
	server.SetConf("restore_command", "cp "+old+"/pg_wal/%f %p")
	server.SetConf("recovery_target_name", point)
	s.Must(server.Start(s.Context()))
	s.Eventually("the recovery has paused", func() error {
		return s.Mesh.Exec(s.Context(), node, "SELECT 1 / (pg_get_wal_replay_pause_state() = 'paused')::int")
	})
}

// state sums up what the application can see on a node.
func (s *rewound) state(node string) string {
	return s.Text(node, `SELECT concat_ws(' | ', (SELECT count(*) || ' ' || md5(string_agg(o::text, ',' ORDER BY id)) FROM orders o), (SELECT count(*) FROM notes),
		(TABLE totals), to_regclass('later'), (SELECT string_agg(extname, ',') FROM pg_extension), has_schema_privilege('public', 'public', 'USAGE'))`)
}

func (s *rewound) everywhere(want, when string) {
	s.Helper()
	for _, n := range s.Mesh.Names() {
		if got := s.state(n); got != want {
			s.Fatalf("%s, %s has %s, want %s", when, n, got, want)
		}
	}
}

// blunder fills the tables, takes a node's backup, and makes mistakes after the restore point "good". It returns the state at that point.
func (s *rewound) blunder(node string) (good string) {
	s.Helper()
	first := s.writers()[0]
	s.write(first, "CREATE TABLE orders (id serial PRIMARY KEY, invoice bigint UNIQUE)", "CREATE SEQUENCE invoices", "CREATE TABLE notes (id serial PRIMARY KEY)",
		"CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM orders")
	s.order()
	s.backUp(node)
	s.order()
	for _, n := range s.writers() {
		s.write(n, "INSERT INTO notes DEFAULT VALUES")
	}
	stale := s.state(node)
	s.Exec(node, "SELECT pg_create_restore_point('good')")
	s.write(first, "REFRESH MATERIALIZED VIEW totals")
	good = s.state(node)
	if good == stale {
		s.Fatal("the view was not out of date at the restore point")
	}
	s.write(first, "DELETE FROM orders", "INSERT INTO orders (invoice) VALUES (-77)", "DROP TABLE notes", "CREATE EXTENSION citext",
		"CREATE TABLE later (id int PRIMARY KEY, name citext)", "REVOKE USAGE ON SCHEMA public FROM PUBLIC")
	return good
}

func (s *rewound) restore(node string, flags ...string) []string {
	return append([]string{"restore", node, "--pg-bin", s.bin}, flags...)
}

// goesOn checks that a restored mesh takes writes without repeating a number, and survives the loss of a node.
func (s *rewound) goesOn(good, lose string) {
	s.Helper()
	s.everywhere(good, "after the restore")
	s.healthy()
	s.everywhere(good, "once the cluster is healthy")
	s.order()
	for _, n := range s.writers() {
		s.write(n, "INSERT INTO notes SELECT FROM generate_series(1, 3)")
	}
	s.write(s.writers()[0], "ALTER TABLE orders ADD note text")
	want := s.state(s.writers()[0])
	s.everywhere(want, "after new writes")
	s.Must(s.cluster.KillNode(s.Context(), lose))
	s.Eventually("the others have fenced "+lose, func() error {
		return s.Mesh.Exec(s.Context(), "n3", "SELECT 1 / count(*) FROM pg_replication_origin WHERE roname ~ '^healer:fence:'")
	})
	s.Must(s.cluster.StartNode(s.Context(), lose))
	s.healthy()
	s.everywhere(want, "after the loss of "+lose)
}

func TestRestoreAfterMistakenDelete(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const quorum = "writers: primary\ncommit: quorum\nprimary: {prefer: [n1]}"
	for name, c := range map[string]struct {
		settings, node string
		// kills are the lines of progress at which a run is killed.
		kills []string
	}{
		"the primary":       {quorum, "n1", nil},
		"a follower":        {quorum, "n2", []string{"saving its rows", "promoting the restored server", "n1: copy", "n3: back"}},
		"all write":         {"writers: all", "n1", nil},
		"all write, killed": {"writers: all", "n2", []string{"n1: slots", "n3: copy", "n3: sequences", "allowing writes again"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRewound(t, c.settings)
			good := s.blunder(c.node)
			s.fails("it was not restored", s.restore(c.node, "--yes")...)
			s.recoverTo(c.node, "good")

			_, preview, said := s.run(t.Context(), "", s.restore(c.node, "--dry-run")...)
			rows, _, _ := strings.Cut(good, " ")
			for _, want := range []string{"public.orders 1 " + rows, "public.later 0 no table", "public.notes no table", "dropped: citext"} {
				if !strings.Contains(strings.Join(strings.Fields(preview), " "), want) {
					t.Errorf("the dry run lacks %q:\n%s%s", want, preview, said)
				}
			}
			s.fails("nothing was done", s.restore(c.node)...)
			saved := t.TempDir()
			args := s.restore(c.node, "--yes", "--save-in", saved)
			for i, line := range c.kills {
				s.killAt(line, args...)
				if i < 2 {
					s.staysClosed(c.node)
				}
			}
			code, out, said := s.run(t.Context(), "", args...)
			t.Log(preview, said, out)
			if code != 0 {
				t.FailNow()
			}
			s.kept(saved)
			s.goesOn(good, c.node)
		})
	}
}

// staysClosed checks an unfinished restore: agents let nobody write, and no other plan runs.
func (s *rewound) staysClosed(node string) {
	s.Helper()
	s.fails("healer node restore "+node, "readmit", node, "--force", "--yes")
	s.fails("healer node restore "+node, "rebuild", "n3", "--force", "--wipe", "--yes")
	s.Eventually("the status names the restore", func() error {
		status, err := s.cluster.Status(s.Context(), "n3")
		if err != nil || !strings.Contains(fmt.Sprint(status.Refusals), "restore_unfinished") {
			return fmt.Errorf("%v, %w", status.Refusals, err)
		}
		return nil
	})
	for _, n := range s.Mesh.Names() {
		if s.program(filepath.Join(s.bin, "psql"), "-XAt", "-c", "SHOW transaction_read_only", s.Mesh.Node(n).DSN()) != "on\n" {
			s.Errorf("clients can write on %s", n)
		}
	}
}

// kept checks that a directory has one dump, with the row that was written after the mistake.
func (s *rewound) kept(dir string) {
	s.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.dump"))
	s.Must(err)
	if len(files) != 1 {
		s.Fatalf("these files were saved: %v", files)
	}
	rows := s.program(filepath.Join(s.bin, "pg_restore"), "--data-only", "--table=orders", "--file=-", files[0])
	if !slices.Contains(strings.Fields(rows), "-77") {
		s.Errorf("%s lacks the last order:\n%s", files[0], rows)
	}
}

// What stops a restore before it replaces anything leaves the cluster in service. No agent runs.
func TestRestoreThatCannotBegin(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	s := &rewound{lab: newLab(t, 0)}
	programs, err := localpg.Find(s.Mesh.Node("n1").Major())
	s.Must(err)
	s.bin = programs.BinDir
	s.fill()
	s.Exec("n1", "CREATE ROLE clerk; GRANT SELECT ON account TO clerk")
	n1, backup := s.Mesh.Node("n1"), filepath.Join(t.TempDir(), "backup")
	s.Must(n1.Stop(t.Context(), localpg.Fast), n1.Save(backup), n1.Start(t.Context()))
	good := s.rows("n1")
	s.Exec("n2", "DELETE FROM account")
	s.CaughtUp()
	s.Must(n1.Kill(t.Context()), n1.Restore(backup))
	saved := t.TempDir()
	args := s.restore("n1", "--yes", "--save-in", saved)
	s.fails("stays in recovery", args...)
	s.Must(n1.BeStandby(), n1.Start(t.Context()))

	s.fails(`role "clerk" does not exist`, args...)
	s.Exec("n2", "CREATE ROLE clerk; INSERT INTO loose VALUES ('open again', 1)")
	s.Exec("n3", "CREATE ROLE clerk; ALTER SUBSCRIPTION "+localpg.SubscriptionName("n3", "n2")+" DISABLE")
	s.Exec("n2", "ALTER SUBSCRIPTION "+localpg.SubscriptionName("n2", "n3")+" DISABLE")
	if marks := s.Text("n2", "SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ '^healer:'"); marks != "0" {
		t.Errorf("%s marks are left", marks)
	}
	var done struct{ Saved []struct{ Node string } }
	s.ok(&done, args...)
	if len(done.Saved) != 2 {
		t.Errorf("n2 and n3 may each have rows of their own, but these were saved: %v", done.Saved)
	}
	for _, n := range s.Mesh.Names() {
		if s.rows(n) != good {
			t.Errorf("%s differs from the backup", n)
		}
	}
}
