package receiver

import (
	"errors"
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// lastKind is a sink that keeps the kind of its last message.
type lastKind struct{ wal.MsgKind }

func (k *lastKind) Append(message []byte) error {
	k.MsgKind = wal.MsgKind(message[0])
	return nil
}

func (*lastKind) Flush() error { return nil }

// n2 applies nothing here, so all recorded statements stay pending.
func TestOnlyWhatTheNodeCanApplyIsStored(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{`
		CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (LIKE a); CREATE TABLE c (LIKE a); CREATE TABLE d (LIKE a, n int NOT NULL);
		CREATE TABLE parts (LIKE a) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parts DEFAULT;
		CREATE SCHEMA s; CREATE TABLE s.t (LIKE a)`}})
	mesh := journaltest.Connect(l, "postgres", journal.Settings{Record: true}, false)
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", false))
	l.Exec("n1", "SELECT pg_create_logical_replication_slot('gate', 'pgoutput')")

	var future outlook
	var stored lastKind
	g := newGate(&stored, func(tx transaction) (bool, error) {
		doubt, err := future.doubt(t.Context(), mesh.Servers["n2"], 0, tx)
		l.Must(err)
		if doubt != "" {
			return false, errors.New(doubt)
		}
		return true, nil
	})
	const (
		off, on = "SET LOCAL healer.record_ddl = off;", "SET LOCAL healer.record_ddl = on;"
		stream  = "INSERT INTO parts SELECT generate_series(1, 2000);"
		changes = `SELECT ARRAY(SELECT data FROM pg_logical_slot_get_binary_changes('gate', NULL, NULL, 'proto_version', '2',
			'streaming', 'on', 'publication_names', (SELECT min(pubname::text) FROM pg_publication)))
			FROM set_config('logical_decoding_work_mem', '64kB', true)`
	)
	for _, c := range []struct{ sql, doubt string }{
		{"INSERT INTO a VALUES (1)", ""},
		{"ALTER TABLE a ADD note text, ALTER id TYPE bigint", ""},
		{"INSERT INTO a VALUES (2)", ""},
		{`CREATE TYPE Mood AS ENUM (); CREATE TABLE "N.ew" (m mood[]); INSERT INTO "N.ew" VALUES (NULL)`, ""},
		{"ALTER TABLE parts ADD n int;" + stream, ""},
		{"ALTER TABLE a RENAME note TO text; ALTER TABLE a RENAME TO z; INSERT INTO z VALUES (3)", ""},
		{"ALTER SCHEMA s RENAME TO r; INSERT INTO r.t VALUES (1)", ""},
		{off + "ALTER TABLE b ADD note text; INSERT INTO b VALUES (1)", `column "note" of public.b`},
		{"INSERT INTO b VALUES (2)", `column "note" of public.b`},
		{off + "ALTER TABLE c ALTER id TYPE text; INSERT INTO c VALUES ('x');" + stream, `column "id" of public.c`},
		{off + "ALTER TABLE d DROP n; INSERT INTO d VALUES (1)", `column "n" of public.d`},
		{off + `ALTER TABLE "N.ew" ADD late int; INSERT INTO "N.ew" VALUES (NULL)`, `column "late"`},
		{off + "CREATE TABLE e (id int); INSERT INTO e VALUES (1)", "the table public.e"},
		{off + "CREATE DOMAIN mine AS int;" + on + "ALTER TABLE z ADD m mine", "needs public.mine"},
		{"CREATE EXTENSION cube", "CREATE EXTENSION cube"},
		{"INSERT INTO parts VALUES (0)", ""},
	} {
		l.Exec("n1", "SET LOCAL synchronous_commit = local;"+c.sql)
		doubt := ""
		for _, message := range pgtest.Value[[][]byte](l, "n1", changes) {
			if err := g.Append(message); err != nil {
				doubt = err.Error()
			}
		}
		committed := stored.MsgKind == wal.MsgCommit || stored.MsgKind == streamCommit
		if committed != (c.doubt == "") || !strings.Contains(doubt, c.doubt) {
			t.Errorf("%s: stored %v with the doubt %q, want %q", c.sql, committed, doubt, c.doubt)
		}
		if committed && strings.Contains(c.sql, stream) && stored.MsgKind != streamCommit {
			t.Errorf("%s was not streamed", c.sql)
		}
	}
}
