package detach

import (
	"context"
	"fmt"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/postgres"
)

// work is the result of the command.
type work struct {
	Statements []string `json:"statements"`
	Notes      []string `json:"notes,omitempty"`
	Done       bool     `json:"done"`
}

// stateSQL says whether the server can be detached. The command has only one session yet, so any other of Healer's is not its own.
const stateSQL = `SELECT jsonb_build_object('superuser', current_setting('is_superuser')::boolean, 'standby', pg_is_in_recovery(),
	'elsewhere', ARRAY(SELECT DISTINCT quote_ident(datname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname <> current_database()),
	'subscribes', EXISTS (SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()),
	'slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE database = current_database() ORDER BY 1),
	'workers', current_setting('max_logical_replication_workers')::int,
	'users', ARRAY(SELECT DISTINCT concat_ws(' at ', application_name, host(client_addr)) FROM pg_stat_activity WHERE datname IS NOT NULL
		AND pid <> pg_backend_pid() AND (backend_type = 'walsender' OR backend_type = 'client backend' AND application_name ~ '^healer')))`

// linksSQL selects the statements that end the replication. Without its slot's name, DROP SUBSCRIPTION does not connect to the provider,
// unless a table is still being copied.
const linksSQL = `SELECT to_jsonb(ARRAY(SELECT format(statement, subname) FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid, unnest(ARRAY[
		'ALTER SUBSCRIPTION %I DISABLE', 'ALTER SUBSCRIPTION %I SET (slot_name = NONE)', 'ALTER SUBSCRIPTION %I CONNECTION ''host=/detached password=none''', 'DROP SUBSCRIPTION %I'
	]) WITH ORDINALITY steps(statement, turn) WHERE datname = current_database() ORDER BY turn, subname)
	|| ARRAY(SELECT format('SELECT pg_drop_replication_slot(%L)', slot_name) FROM pg_replication_slots WHERE database = current_database() ORDER BY 1))`

const tablesSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', nspname, 'name', relname)), '[]') FROM pg_class c
	JOIN pg_namespace n ON n.oid = relnamespace WHERE pg_relation_is_publishable(c.oid) AND NOT relispartition`

func plan(ctx context.Context, s *postgres.Server) (*work, error) {
	w := &work{}
	if err := w.check(ctx, s); err != nil {
		return nil, err
	}
	if err := s.JSON(ctx, &w.Statements, linksSQL); err != nil {
		return nil, err
	}
	triggers, err := journal.Read(ctx, s)
	if triggers.Installed() {
		w.Statements = append(w.Statements, "SELECT healer_ddl.uninstall()")
	}
	w.Statements = append(w.Statements, "DROP PUBLICATION IF EXISTS healer, healer_inserts",
		"SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE starts_with(roname, 'healer:')",
		"ALTER SYSTEM RESET synchronous_standby_names", "ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
	return w, err
}

func (w *work) check(ctx context.Context, s *postgres.Server) error {
	var state struct {
		Superuser, Standby, Subscribes bool
		Elsewhere, Users, Slots        []string
		Workers                        int
	}
	err := s.JSON(ctx, &state, stateSQL)
	refuse := func(why, hint string) error {
		return codes.New("not_detached").Remedy(hint).Errorf("nothing was done: %s", why)
	}
	elsewhere := strings.Join(state.Elsewhere, ", ")
	switch {
	case err != nil:
		return err
	case !state.Superuser:
		return refuse("the role is not a superuser", "connect as a superuser in --dsn")
	case state.Standby:
		return refuse("the server is still in recovery", "let the recovery end, or run SELECT pg_promote()")
	case len(state.Users) > 0:
		return refuse("the server seems to be a live node and not a copy, because these are connected to it: "+strings.Join(state.Users, ", "), "check the host and the port in --dsn")
	case len(state.Slots) > 0 && state.Workers > 0:
		// Nobody need be connected to a fenced node, but it keeps its peers' slots. A base backup has none. A disk
		// snapshot has them, and differs from the node only in how it was started.
		why := "the server may be a fenced node and not a copy, because it has these replication slots: "
		return refuse(why+strings.Join(state.Slots, ", "), "check the host and the port in --dsn; "+
			"if it is a copy, restart it with max_logical_replication_workers = 0")
	case elsewhere != "" && !state.Subscribes:
		return refuse("the subscriptions are in the database "+elsewhere, "connect to that database in --dsn")
	case elsewhere != "":
		w.Notes = append(w.Notes, "these databases have subscriptions too, so detach them as well: "+elsewhere)
	}
	return nil
}

// carryOut sets the sequences first, because the last statement lets clients write.
func (w *work) carryOut(ctx context.Context, s *postgres.Server) error {
	last := len(w.Statements) - 1
	if err := run(ctx, s, w.Statements[:last]); err != nil {
		return err
	}
	job := sequences.Job{Node: s.Name(), Servers: map[string]*postgres.Server{s.Name(): s}, OneWriter: true}
	if err := s.JSON(ctx, &job.Tables, tablesSQL); err != nil {
		return err
	}
	set, err := sequences.Protect(ctx, job)
	if err != nil {
		return err
	}
	w.Notes, w.Done = append(w.Notes, set.Notes...), true
	return run(ctx, s, w.Statements[last:])
}

func run(ctx context.Context, s *postgres.Server, statements []string) error {
	conn, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	for _, sql := range statements {
		if err := conn.Exec(ctx, sql).Close(); err != nil {
			return fmt.Errorf("%s: %w", sql, postgres.Wrap(s.Name(), err))
		}
	}
	return nil
}
