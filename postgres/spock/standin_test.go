package spock_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/postgres/spock"
	"healer/topology"
)

// TestObserve reads the catalogs of a stand-in: the providers, names and progress of
// subscriptions, which are in several places.
func TestObserve(t *testing.T) {
	bothVersions(t, func(s *standin, major int) {
		crash, err := topology.ParseLSN(s.text(fmt.Sprintf("SELECT local_lsn::text FROM pg_show_replication_origin_status() WHERE local_id = %d", idN1)))
		if err != nil || crash == 0 {
			s.Fatalf("the id's last commit is at %s, %v", crash, err)
		}
		got := s.from("n1")
		want := topology.Subscription{
			Name: "sub_n2_n1", ID: 4000000001, Provider: "n1", Enabled: true, Origin: s.origin, Slot: s.origin,
			Publications: []string{"default", "default_insert_only", "ddl_sql"}, Worker: topology.WorkerNone,
			Progress: 0x300, Replayed: crash, Writer: idN1, Enable: "SELECT spock.sub_enable('sub_n2_n1', false)",
			Halted: true, // its origin is behind the id's, and it has no worker
		}
		if diff := cmp.Diff(want, got); diff != "" {
			s.Errorf("subscription to n1 (-want +got):\n%s", diff)
		}
		s.exec(`SELECT pg_replication_origin_advance('` + s.origin + `', '0/200')`)
		if got := s.from("n1").Progress; got != 0x300 {
			s.Errorf("progress is %s, want that of the id in commits", got)
		}
		s.exec(`SELECT spock.standin_progress(sub_target, sub_origin, '0/400') FROM spock.subscription WHERE sub_name = 'sub_n2_n1'`)
		after := topology.LSN(0x400)
		if major == 6 {
			after = 0x300 // memory that may be ahead of the data
		}
		if got := s.from("n1").Progress; got != after {
			s.Errorf("progress with spock.progress at 0/400 is %s, want %s", got, after)
		}
		if got, err := s.engine.Progress(s.Context(), "n2", s.origin, true); err != nil || got != after {
			s.Errorf("flushed progress is %s, %v; want %s", got, err, after)
		}
		s.exec(`SELECT pg_replication_origin_advance('` + s.origin + `', '0/500')`)
		if got, err := s.engine.Progress(s.Context(), "n2", s.origin, true); err != nil || got != 0x500 {
			s.Errorf("flushed progress is %s, %v; want that of the origin", got, err)
		}
		if got := s.from("n3").Progress; got != 0 {
			s.Errorf("progress of n3 is %s, want none", got)
		}
		if _, err := s.engine.Progress(s.Context(), "n2", "no_origin", false); err == nil {
			s.Error("progress of an origin that does not exist was told")
		}
	})
}

// TestProgressOfAnEarlierProvider: the id and the table have the progress of a provider
// that was created again since. It must not count for the subscription to the new one.
func TestProgressOfAnEarlierProvider(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		s.exec(`SELECT spock.standin_progress(sub_target, sub_origin, '0/400') FROM spock.subscription WHERE sub_name = 'sub_n2_n1';
			UPDATE spock.subscription SET sub_created_at = now() + interval '1 hour' WHERE sub_name = 'sub_n2_n1'`)
		if got := s.from("n1").Progress; got != 0x300 {
			s.Errorf("progress is %s, want what the id tells: the table is older than the subscription", got)
		}
		s.exec(`SELECT pg_replication_origin_session_setup('` + s.origin + `');
			BEGIN; SELECT pg_replication_origin_xact_setup('0/50', '2026-01-01Z'); INSERT INTO kv VALUES (2, 'n1 anew'); COMMIT;
			SELECT pg_replication_origin_session_reset()`)
		if got := s.from("n1").Progress; got != 0x50 {
			s.Errorf("progress is %s, want that of the origin, which is newer than the id's", got)
		}
		if got, err := s.engine.Progress(s.Context(), "n2", s.origin, true); err != nil || got != 0x50 {
			s.Errorf("flushed progress is %s, %v; want that of the origin", got, err)
		}
	})
}

// TestFence disables the subscription with its mark, ends the worker outside of the
// transaction, and moves the origin to the real position.
func TestFence(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		s.exec(`SELECT pg_replication_origin_advance('` + s.origin + `', '0/200')`)
		sub := s.from("n1")
		lost := topology.Identity{SystemID: 1, Timeline: 1}
		fence, err := s.engine.Fence(s.Context(), "n2", sub, lost)
		if err != nil || fence.Mark == "" {
			s.Fatalf("fence: %+v, %v", fence, err)
		}
		if got := s.text(`SELECT string_agg(call, '; ' ORDER BY n) FROM spock.standin_calls`); got != "sub_disable sub_n2_n1 false; sub_disable sub_n2_n1 true" {
			s.Errorf("calls: %s", got)
		}
		if got := s.text(`SELECT pg_replication_origin_progress('` + s.origin + `', false)::text`); got != "0/300" {
			s.Errorf("the origin is at %s, want where the id in commits is", got)
		}
		again, err := s.engine.Fence(s.Context(), "n2", s.from("n1"), lost)
		if err != nil || again.Mark != fence.Mark {
			s.Errorf("a second fence: %+v, %v; want the same mark", again, err)
		}
		n := s.observed()
		if f, ok := n.FenceOf("n1"); !ok || f.Subscription != "sub_n2_n1" {
			s.Errorf("fences: %+v", n.Fences)
		}
		if err := s.engine.Unfence(s.Context(), "n2", fence); err != nil {
			s.Fatal(err)
		}
		if sub := s.from("n1"); !sub.Enabled || len(s.observed().Fences) > 0 {
			s.Errorf("after the fence: %+v, %+v", sub, s.observed().Fences)
		}
		if got := s.text(`SELECT call FROM spock.standin_calls ORDER BY n DESC LIMIT 1`); got != "sub_enable sub_n2_n1 false" {
			s.Errorf("last call: %s", got)
		}
	})
}

// TestOriginThatIsHeldIsNotMoved fences again while a session applies under the origin.
func TestOriginThatIsHeldIsNotMoved(t *testing.T) {
	s := newStandin(t, 6)
	s.exec(`UPDATE spock.subscription SET sub_enabled = false WHERE sub_name = 'sub_n2_n1'`)
	s.exec(`SELECT pg_replication_origin_session_setup('` + s.origin + `')`)
	if _, err := s.engine.Fence(t.Context(), "n2", s.from("n1"), topology.Identity{}); err == nil || topology.ClassOf(err) != topology.Transient {
		t.Errorf("the fence of a held origin: %v, want a transient error", err)
	}
	s.exec(`SELECT pg_replication_origin_session_reset()`)
	fence, err := s.engine.Fence(t.Context(), "n2", s.from("n1"), topology.Identity{})
	if err != nil || fence.Mark != "" {
		t.Errorf("the fence of what somebody else disabled: %+v, %v; want one without a mark", fence, err)
	}
}

// TestTables: the tables are those of the node's own sets with the subscription's names.
func TestTables(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		tables := func() (out []string) {
			got, err := s.engine.Tables(s.Context(), "n2", s.from("n1"))
			if err != nil {
				s.Fatal(err)
			}
			for _, n := range got {
				out = append(out, n.String())
			}
			return out
		}
		if diff := cmp.Diff([]string{"public.kv", "public.log", "public.p1"}, tables()); diff != "" {
			s.Errorf("tables (-want +got):\n%s", diff)
		}
		s.exec(`INSERT INTO spock.local_sync_status VALUES ('d', 4000000001, 'public', 'log', 'd', '0/0')`)
		if diff := cmp.Diff([]string{"public.kv", "public.p1"}, tables()); diff != "" {
			s.Errorf("while log is copied (-want +got):\n%s", diff)
		}
	})
}

// TestOriginsAndCommits finds the authors of rows by the ids in commits.
func TestOriginsAndCommits(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		authors, err := s.engine.OriginMap(s.Context(), "n2")
		if err != nil {
			s.Fatal(err)
		}
		roident := uint32(s.number(`SELECT roident::bigint FROM pg_replication_origin WHERE roname = '` + s.origin + `'`))
		if authors[idN1] != "n1" || authors[roident] != "n1" || authors[idN3] != "n3" {
			s.Errorf("authors are %v: want n1 for %d and %d, n3 for %d", authors, idN1, roident, idN3)
		}
		if got := s.observed().Authors(); got[topology.WriterName(idN1)] != "n1" || got[s.origin] != "n1" {
			s.Errorf("authors for a recovery are %v", got)
		}
		want := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
		if at, err := s.engine.LastCommit(s.Context(), "n2", s.from("n1")); err != nil || !at.Equal(want) {
			s.Errorf("the last commit of n1 is at %s, %v; want %s", at, err, want)
		}
		if ok, err := s.engine.Stamped(s.Context(), "n2", s.from("n1"), want); err != nil || !ok {
			s.Errorf("commits of n1 are stamped: %v, %v", ok, err)
		}
	})
}

// TestReading checks what is needed to decode the log.
func TestReading(t *testing.T) {
	bothVersions(t, func(s *standin, major int) {
		s.from("n1")
		s.from("n3")
		f, err := s.engine.Format(s.Context(), "n2", "n2", "n1")
		if err != nil {
			s.Fatal(err)
		}
		options := strings.Join(f.Options(), ", ")
		want := map[int]string{5: `"spock_version_num" '50011'`, 6: `"spock_version_num" '60000'`}[major]
		for _, part := range []string{want, `"spock.forward_origins" 'all'`, `"spock.replication_set_names" '"default","default_insert_only","ddl_sql"'`} {
			if !strings.Contains(options, part) {
				s.Errorf("options %s lack %s", options, part)
			}
		}
		if how, err := s.engine.Conflicts(s.Context(), "n2"); err != nil || how != "last_update_wins" {
			s.Errorf("conflicts are resolved by %q, %v", how, err)
		}
		sets, err := s.engine.Publications(s.Context(), "n2", "n2", "n1")
		if err != nil || !slices.Equal(sets, []string{"default", "default_insert_only", "ddl_sql"}) {
			s.Errorf("sets are %v, %v", sets, err)
		}
		s.exec(`UPDATE spock.node SET node_id = (SELECT roident FROM pg_replication_origin
			WHERE roname = 'spk_' || current_database() || '_n3_sub_n2_n3') WHERE node_name = 'n1'`)
		_, err = s.engine.Format(s.Context(), "n2", "n2", "n1")
		wantFault(s.T, err, topology.Permanent, "origin_ambiguous")
		if f, ok := s.observed().Blocked(); !ok || f.Code != "origin_ambiguous" {
			s.Errorf("the finding is %+v, want origin_ambiguous", f)
		}
	})
}

// TestDiscardedTransactions: a node with discarded transactions is no source, unless the
// laggard has later ones, or an operator has dealt with them.
func TestDiscardedTransactions(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		n2 := s.observed()
		behind := topology.NodeState{Name: "n3", Subscriptions: []topology.Subscription{{Provider: "n1", Progress: 1}}}
		obs := topology.Observation{Nodes: []topology.NodeState{n2, behind}}
		codes := func() (out []string) {
			got, err := s.engine.Inspect(s.Context(), obs, "n1")
			if err != nil {
				s.Fatal(err)
			}
			for _, f := range got.Nodes[0].Findings {
				if f.Blocking {
					out = append(out, f.Code)
				}
			}
			return out
		}
		if got := codes(); len(got) > 0 {
			s.Fatalf("blocked by %v", got)
		}
		s.exec(`INSERT INTO spock.exception_log (remote_origin, remote_commit_ts, command_counter, retry_errored_at, remote_xid, error_message)
			SELECT sub_origin, '2026-01-02 03:04:06Z', 1, '2026-01-02 03:04:07Z', 700, 'duplicate key' FROM spock.subscription WHERE sub_name = 'sub_n2_n1'`)
		if got := codes(); !slices.Equal(got, []string{"transactions_discarded"}) {
			s.Errorf("with a discarded transaction it is blocked by %v", got)
		}
		obs.Nodes[1].Subscriptions[0].Progress = n2.Subscriptions[0].Progress
		if got := codes(); len(got) > 0 {
			s.Errorf("a node that is nobody's source is blocked by %v", got)
		}
		obs.Nodes[1].Subscriptions[0].Progress = 1
		f, _ := mustInspect(s, obs).Nodes[0].Blocked()
		remedy, _, ok := strings.Cut(f.Remedy, "; and healer verify --repair")
		if !ok {
			s.Fatalf("the remedy is %q", f.Remedy)
		}
		for range 2 { // it may be pasted again
			s.exec(strings.TrimPrefix(remedy, "on n2: "))
		}
		if got := codes(); len(got) > 0 {
			s.Errorf("with everything resolved it is blocked by %v", got)
		}
		if schema := mustInspect(s, obs).Nodes[0].Schema; len(schema.Receives) != 3 {
			s.Errorf("schema is %+v, want three tables", schema)
		}
	})
}

// TestDisabledAtAnError distinguishes a subscription disabled by Spock from one disabled
// by hand. The transaction that failed will be applied again, and does not count as
// discarded.
func TestDisabledAtAnError(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		s.exec(`UPDATE spock.subscription SET sub_enabled = false WHERE sub_name = 'sub_n2_n1'`)
		if s.from("n1").Halted {
			s.Error("what a person disabled is taken for Spock's doing")
		}
		log := func(lsn string) {
			s.exec(`DELETE FROM spock.exception_log; INSERT INTO spock.exception_log (remote_origin, remote_commit_ts, command_counter, retry_errored_at, remote_xid, operation, error_message)
				SELECT sub_origin, '2026-01-02 03:04:06Z', c, '2026-01-02 03:04:07Z'::timestamptz + c * interval '1 ms', 700, o, m || ' - skip_lsn = ` + lsn + `'
				FROM spock.subscription, (VALUES (1, 'UPDATE', 'no row'), (2, 'SUB_DISABLE', 'disabling subscription sub_n2_n1 due to exception(s)')) v (c, o, m)
				WHERE sub_name = 'sub_n2_n1'`)
		}
		log("0/1")
		if s.from("n1").Halted {
			s.Error("a transaction that has been applied since is taken for the reason")
		}
		log("FF/1")
		if !s.from("n1").Halted {
			s.Error("Spock's doing is taken for a person's")
		}
		s.exec(`UPDATE spock.exception_log SET remote_origin = 0 WHERE operation = 'SUB_DISABLE'`)
		if !s.from("n1").Halted {
			s.Error("Spock's doing is taken for a person's if it logs no origin")
		}
		s.exec(`UPDATE spock.exception_log SET error_message = replace(error_message, 'sub_n2_n1', 'sub_n2_n3')`)
		if s.from("n1").Halted {
			s.Error("it is taken for disabled when another one was")
		}
		log("FF/1")
		behind := topology.NodeState{Name: "n3", Subscriptions: []topology.Subscription{{Provider: "n1", Progress: 1}}}
		if f, blocked := mustInspect(s, topology.Observation{Nodes: []topology.NodeState{s.observed(), behind}}).Nodes[0].Blocked(); blocked {
			s.Errorf("blocked by %+v", f)
		}
	})
}

// A transaction is skipped only if one of its rows was there before, as that transaction had left it. The
// rows that Spock has missed are named by their keys.
func TestStoppedAtATransaction(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		s.exec(`UPDATE spock.subscription SET sub_enabled = false WHERE sub_name = 'sub_n2_n1'`)
		// log has two changes of the transaction, and that Spock has stopped at it. The row of the first
		// was there, written by author at a time.
		log := func(author int, written string) {
			s.exec(fmt.Sprintf(`DELETE FROM spock.exception_log; INSERT INTO spock.exception_log
					(remote_origin, remote_commit_ts, command_counter, retry_errored_at, remote_xid, operation, error_message,
						table_schema, table_name, local_origin, local_commit_ts, remote_old_tup, remote_new_tup)
				SELECT %d, '2026-01-02', c, now(), 1, o, m, 'public', 'kv', origin, at, old::jsonb, new::jsonb FROM (VALUES
					(1, 'INSERT', 'discarded', %d, '%s'::timestamptz, NULL, '[{"attname": "k", "value": 1}]'),
					(2, 'UPDATE', 'did not find row to be updated', NULL, NULL, NULL, '[{"attname": "v", "value": "b"}, {"attname": "k", "value": 2}]'),
					(3, 'UPDATE', 'did not find row to be updated', NULL, NULL, '[{"attname": "k", "value": 3}]', '[{"attname": "k", "value": 4}]'),
					(4, 'SUB_DISABLE', 'disabling subscription sub_n2_n1 due to exception(s) - skip_lsn = FF/1', NULL, NULL, NULL, NULL))
					v (c, o, m, origin, at, old, new)`, idN1, author, written))
		}
		for name, c := range map[string]struct {
			author  int
			written string
			want    string
		}{
			"applied before":        {idN1, "2026-01-02", "FF/1"},
			"an earlier write":      {idN1, "2026-01-01", "0/0"},
			"another node's write":  {idN3, "2026-01-02", "0/0"},
			"a later write of n1's": {idN1, "2026-01-03", "0/0"},
		} {
			log(c.author, c.written)
			s.exec(`UPDATE spock.subscription SET sub_enabled = false, sub_skip_lsn = '0/0' WHERE sub_name = 'sub_n2_n1'`)
			if done, err := s.engine.Resume(s.Context(), "n2", "sub_n2_n1"); err != nil || !done {
				s.Fatalf("%s: enabled: %v, %v", name, done, err)
			}
			if got := s.text(`SELECT sub_skip_lsn::text FROM spock.subscription WHERE sub_name = 'sub_n2_n1'`); got != c.want {
				s.Errorf("%s: skips %s, want %s", name, got, c.want)
			}
		}
		// Spock may log no more than where it stopped. The server has one commit of n1's from before a crash.
		for name, c := range map[string]struct{ at, lsn, want string }{
			"committed before the crash":  {"2026-01-02 03:04:05.000006Z", "0/2F0", "0/2F0"},
			"behind the last commit then": {"2026-01-02 03:04:05.000006Z", "0/300", "0/0"},
			"never committed":             {time.Now().AddDate(-20, 0, 0).Format(time.RFC3339Nano), "0/2F0", "0/0"}, // no other test's
		} {
			s.exec(`DELETE FROM spock.exception_log; UPDATE spock.subscription SET sub_enabled = false, sub_skip_lsn = '0/0' WHERE sub_name = 'sub_n2_n1'`)
			s.commitAs(c.lsn, c.at, fmt.Sprintf(`INSERT INTO spock.exception_log
					(remote_origin, remote_commit_ts, command_counter, retry_errored_at, remote_xid, operation, error_message)
				VALUES (0, '%s', 1, now(), 1, 'SUB_DISABLE', 'disabling subscription sub_n2_n1 due to exception(s) - skip_lsn = %s')`, c.at, c.lsn))
			s.exec(spock.Dialect{}.SkipRepeated("sub_n2_n1"))
			if got := s.text(`SELECT sub_skip_lsn::text FROM spock.subscription WHERE sub_name = 'sub_n2_n1'`); got != c.want {
				s.Errorf("%s: skips %s, want %s", name, got, c.want)
			}
		}
		log(idN1, "2026-01-02")
		missed, err := s.engine.Missed(s.Context(), "n2", "sub_n2_n1")
		if err != nil {
			s.Fatal(err)
		}
		var keys []string
		for _, row := range missed {
			keys = append(keys, fmt.Sprint(row.TableName, row.Columns, row.Key, len(row.Values), time.UnixMicro(row.At).UTC().Year()))
		}
		slices.Sort(keys)
		if want := []string{"public.kv [k] [2] 2 2026", "public.kv [k] [3] 1 2026"}; !slices.Equal(keys, want) {
			s.Errorf("missed %q, want %q", keys, want)
		}
	})
}

func mustInspect(s *standin, obs topology.Observation) topology.Observation {
	s.Helper()
	got, err := s.engine.Inspect(s.Context(), obs, "n1")
	if err != nil {
		s.Fatal(err)
	}
	return got
}

// TestStatements lets a server parse every query that needs the output plugin, and checks
// the results of the others.
func TestStatements(t *testing.T) {
	bothVersions(t, func(s *standin, _ int) {
		var d spock.Dialect
		for _, sql := range []string{d.Counting(), d.EndConnecting(), d.Discarded(), d.Settle(), d.Progress(), d.Reading(), d.Survey(), d.Find()} {
			s.exec("PREPARE p AS " + sql + "; DEALLOCATE p")
		}
		shapes := s.text(`SELECT string_agg(l->>'name' || ' ' || coalesce(l->>'columns', 'all') || ' ' || (l->>'update') || ' ' || (l->>'identity'), '; ')
			FROM jsonb_array_elements((` + strings.ReplaceAll(d.Sends(), "$1", `'{default,default_insert_only}'`) + `)) l`)
		if want := `kv ["k", "v"] true k; log all false ; p1 all true k`; shapes != want {
			s.Errorf("sends %s, want %s", shapes, want)
		}
		if err := s.engine.DropSubscription(s.Context(), "n2", 4000000001); err != nil {
			s.Fatal(err)
		}
		if got := s.number(`SELECT count(*) FROM spock.subscription`); got != 1 {
			s.Errorf("%d subscriptions are left", got)
		}
		if changed, err := s.engine.EnsurePublication(s.Context(), "n2"); err != nil || changed {
			s.Errorf("publications: %v, %v; want none made", changed, err)
		}
	})
}

// TestFindings reports what excludes a subscription from recoveries.
func TestFindings(t *testing.T) {
	s := newStandin(t, 6)
	s.exec(`UPDATE spock.subscription SET sub_forward_origins = '{all}', sub_slot_name = 'spk_app_n1_sub_1' WHERE sub_name = 'sub_n2_n1'`)
	var codes []string
	for _, f := range s.observed().Findings {
		if f.Blocking {
			codes = append(codes, f.Code)
		}
	}
	if !slices.Contains(codes, "subscription_origin") || !slices.Contains(codes, "slot_group") {
		t.Errorf("blocking findings are %v, want subscription_origin and slot_group", codes)
	}
}

// Catalogs of an unknown release are reported, and not used.
func TestUnknownCatalogs(t *testing.T) {
	for what, sql := range map[string]string{
		"a column":   `ALTER TABLE spock.subscription RENAME sub_slot_name TO sub_slot`,
		"a table":    `ALTER TABLE spock.local_sync_status RENAME TO local_sync`,
		"a function": `DROP FUNCTION spock.spock_version_num()`,
	} {
		t.Run(what, func(t *testing.T) {
			s := newStandin(t, 6)
			s.exec(sql)
			n := s.observed()
			f, blocked := n.Blocked()
			if !blocked || f.Code != "engine_unread" || !strings.Contains(f.Detail, "spock stand-in") || !strings.Contains(f.Remedy, "docs/reference/engines.md") {
				t.Errorf("%+v", n.Findings)
			}
		})
	}
}

// A node that stops answering during the survey could not be read. Only a refusal is a finding about its setup.
func TestFailedSurvey(t *testing.T) {
	for what, c := range map[string]struct{ sql, finding string }{
		"no answer in time": {sql: `PERFORM pg_sleep(60)`},
		"the session ends":  {sql: `PERFORM pg_terminate_backend(pg_backend_pid())`},
		"a refusal":         {sql: `RAISE insufficient_privilege`, finding: "survey"},
	} {
		t.Run(what, func(t *testing.T) {
			s := newStandin(t, 6)
			s.observed()
			s.exec(`CREATE OR REPLACE FUNCTION spock.spock_version() RETURNS text LANGUAGE plpgsql AS $$ BEGIN ` + c.sql + `; RETURN '6.0.0'; END $$`)
			n := s.engine.Observe(s.Context(), "n2")
			if f, _ := n.Blocked(); n.Reachable != (c.finding != "") || f.Code != c.finding {
				t.Errorf("reachable: %v (%s), findings: %+v; want finding %q", n.Reachable, n.Problem, n.Findings, c.finding)
			}
		})
	}
}
