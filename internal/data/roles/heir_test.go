package roles_test

import (
	"context"
	"testing"
	"time"

	"healer/internal/data/roles"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/rules/term"
)

// holding runs sql in a transaction that lasts until the result is called.
func (l lab) holding(node, sql string) (release func()) {
	l.Helper()
	conn, err := l.Mesh.Node(node).Connect(l.Context())
	l.Must(err)
	_, err = conn.Exec(l.Context(), "BEGIN; "+sql)
	l.Must(err)
	return func() {
		_, err := conn.Exec(l.Context(), "ROLLBACK")
		l.Must(err)
		l.Must(conn.Close(l.Context()))
	}
}

// staleLab has an n3 that has missed n1's last changes.
func staleLab(t *testing.T) lab {
	t.Helper()
	l := newLab(t)
	l.Exec("n1", "CREATE ROLE auditor LOGIN; CREATE ROLE gone; GRANT SELECT ON invoice TO auditor")
	l.CaughtUp()
	l.follow("n1", 1, "n2", "n3")
	l.Exec("n1", `ALTER ROLE web PASSWORD 'new' CONNECTION LIMIT 1; ALTER ROLE leaver NOLOGIN; CREATE ROLE joiner LOGIN PASSWORD 'first';
		DROP ROLE gone; ALTER ROLE auditor RENAME TO inspector; ALTER ROLE inspector NOLOGIN`)
	l.follow("n1", 1, "n2")
	return l
}

// takeOverDespite makes n3 the heir while a node is busy with sql.
func (l lab) takeOverDespite(node, sql, lastPrimary string, peers ...string) *roles.Heir {
	l.Helper()
	defer l.holding(node, sql)()
	ctx, cancel := context.WithTimeout(l.Context(), 4*time.Second)
	defer cancel()
	heir, err := l.roles.TakeOver(ctx, "n3", lastPrimary, peers)
	if err == nil {
		l.Fatal("the takeover reports no failure")
	}
	return heir
}

func (l lab) catchUp(heir *roles.Heir, peer string) (took bool) {
	l.Helper()
	led, _, err := l.roles.Lead(l.Context(), "n3", 2, roles.State{})
	l.Must(err)
	took, err = l.roles.CatchUp(l.Context(), heir, peer, led)
	l.Must(err)
	return took
}

// slow makes a node's roles unreadable, and lets sessions start.
const slow = "LOCK pg_shdescription"

func TestStaleSuccessorCatchesUp(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, busy := range map[string][2]string{"slow peer": {"n2", slow}, "locked role": {"n3", "ALTER ROLE web CREATEDB"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := staleLab(t)
			l.Exec("n3", "CREATE ROLE reports LOGIN")
			heir := l.takeOverDespite(busy[0], busy[1], "", "n2")
			const meanwhile = "ALTER ROLE web CONNECTION LIMIT 7; CREATE ROLE newcomer LOGIN"
			l.Exec("n3", meanwhile)
			if !l.catchUp(heir, "n2") || l.catchUp(heir, "n2") {
				t.Error("n3 has not taken n2's roles just once")
			}
			l.Exec("n1", meanwhile+"; CREATE ROLE reports LOGIN") // what one server would have
			l.alike("n1", "n3")
			if found := l.follow("n3", 2, "n2"); found != "" {
				t.Error(found)
			}
			l.alike("n1", "n2")
		})
	}
}

func TestSlowPeerLeavesTimeForAnother(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := staleLab(t)
	l.Exec("n1", "ALTER ROLE joiner NOLOGIN") // n1's agent has not seen that
	heir := l.takeOverDespite("n1", slow, "n1", "n1", "n2")
	l.alike("n2", "n3")
	l.catchUp(heir, "n1")
	l.alike("n1", "n3")
}

// The agent has been restarted, and has no Heir.
func TestLaterRolesAreNotOverwritten(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := staleLab(t)
	led, _, err := l.roles.Lead(t.Context(), "n3", 2, roles.State{})
	l.Must(err)
	if _, err := l.roles.Follow(t.Context(), "n2", led); err == nil {
		t.Fatal("n2 has followed a stale primary")
	}
	led, _, err = l.roles.Lead(t.Context(), "n3", 3, led)
	l.Must(err)
	_, err = l.roles.Follow(t.Context(), "n2", led)
	if err == nil {
		t.Fatal("n2 has followed a stale primary in its next term")
	}
	if _, err := l.roles.TakeOver(t.Context(), "n2", "n3", []string{"n3"}); err == nil {
		t.Fatal("n2 has inherited from a stale primary")
	}
	l.alike("n1", "n2")
	l.paste("n2", roles.Failure("n2", err).Remedy)
	l.follow("n3", 3, "n1", "n2")
	const web = "SELECT rolpassword FROM pg_authid WHERE rolname = 'web'"
	if want := l.Text("n3", web); l.Text("n2", web) != want || l.Text("n1", web) != want {
		t.Error("n2 after the remedy, or the lost primary, has not followed")
	}
}

func TestTakeoverUndoesNoNewerChange(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	old := l.lead("n1", 1)
	heir, err := l.roles.TakeOver(t.Context(), "n3", "n1", []string{"n1", "n2"})
	l.Must(err)
	l.Text("n3", "SELECT pg_replication_origin_create($1)::text", term.Record{Number: 2, Node: "n3"}.Name("app"))
	l.Exec("n3", "ALTER ROLE leaver NOLOGIN; ALTER ROLE web RENAME TO former; CREATE ROLE web")
	want := l.Text("n3", everything)

	if _, err := l.roles.Follow(t.Context(), "n3", old); err == nil {
		t.Error("the old primary's agent has changed the new primary")
	}
	_, err = l.roles.TakeOver(t.Context(), "n3", "n1", []string{"n1", "n2"})
	l.Must(err)
	l.catchUp(heir, "n1")
	l.expect("n3", everything, want)
}

func TestCatchUpLeavesWhatMayBeNewer(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Exec("n1", "CREATE ROLE guest")
	l.follow("n1", 1, "n2", "n3")
	l.Exec("n1", "ALTER ROLE guest LOGIN; GRANT web TO guest; ALTER ROLE leaver NOLOGIN; ALTER ROLE web SET work_mem = 100")
	l.follow("n1", 1, "n2")
	heir, err := l.roles.TakeOver(t.Context(), "n3", "", nil)
	l.Must(err)
	led := l.lead("n3", 2)
	const meanwhile = "ALTER ROLE guest NOLOGIN; REVOKE web FROM guest; ALTER ROLE web SET work_mem = 200"
	l.Exec("n3", meanwhile)
	_, err = l.roles.CatchUp(t.Context(), heir, "n2", led)
	if err == nil {
		t.Fatal("what was left out is not reported")
	}
	l.Exec("n1", meanwhile) // what one server would have
	l.alike("n1", "n3")

	l.paste("n2", roles.Failure("n2", err).Remedy)
	l.catchUp(heir, "n2")
	l.follow("n3", 2, "n2")
	l.alike("n1", "n2")
}

func TestFailureToReadAtTakeoverIsReported(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Exec("n1", "ALTER ROLE leaver NOLOGIN")
	l.Exec("n3", unrecorded+"ALTER FUNCTION healer_ddl.role_secrets RENAME TO gone")
	heir := l.takeOverDespite("n3", "", "n1", "n1", "n2")
	l.Exec("n3", unrecorded+"ALTER FUNCTION healer_ddl.gone RENAME TO role_secrets")
	if _, err := l.roles.CatchUp(t.Context(), heir, "n1", l.lead("n3", 2)); err == nil {
		t.Error("n1's last change would be overwritten unreported")
	}
}
