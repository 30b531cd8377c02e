package owner_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/owner"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestTriggerOfRepackIsNoCodeOfTheOwner(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), pgtest.Server(t, localpg.ServerOptions{}).DSN())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	for want, sql := range []string{
		"CREATE ROLE shop; CREATE TABLE t (); ALTER TABLE t OWNER TO shop;" + pgtest.Repack + pgtest.Repacking("t"),
		"ALTER FUNCTION repack.repack_trigger SECURITY INVOKER",
	} {
		if err := conn.Exec(t.Context(), sql).Close(); err != nil {
			t.Fatal(err)
		}
		code, err := owner.ReadCode(t.Context(), conn, nil)
		if err != nil || min(len(code), 1) != want {
			t.Errorf("after %s: %v, %v", sql, code, err)
		}
	}
}

func TestRoleMayDropAllThatItOwns(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), pgtest.Server(t, localpg.ServerOptions{}).DSN())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	err = conn.Exec(t.Context(), "CREATE ROLE shop; CREATE TABLE t (); ALTER TABLE t OWNER TO shop").Close()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := owner.Run(t.Context(), conn, "shop", "DROP OWNED BY shop"); err != nil {
		t.Fatal(err)
	}
	if err := conn.Exec(t.Context(), "CREATE TABLE public.t ()").Close(); err != nil {
		t.Errorf("the table has stayed: %v", err)
	}
}
