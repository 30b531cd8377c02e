package verification

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// Whoever waits for the lock of a comparison ends it.
func TestWatchWaiters(t *testing.T) {
	t.Parallel()
	s := pgtest.Server(t, localpg.ServerOptions{Name: "n1"})
	server, err := postgres.Open("n1", s.DSN())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	exec := func(sql string) {
		t.Helper()
		if _, err := s.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec(`CREATE TABLE read (id int); CREATE TABLE other (id int)`)
	on := servers{of: map[string]Server{"n1": server}}
	ctx, giveUp := context.WithCancelCause(t.Context())
	wait := on.watchWaiters(ctx, topology.TableName{Schema: "public", Name: "read"}, []topology.NodeState{{Name: "n1"}}, giveUp)
	defer wait()
	defer giveUp(nil)

	comparing, err := s.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = comparing.Close(context.WithoutCancel(t.Context())) }()
	if _, err := comparing.Exec(t.Context(), `BEGIN; LOCK TABLE read, other IN ACCESS SHARE MODE`); err != nil {
		t.Fatal(err)
	}
	truncated := make(chan error, 1)
	go func() {
		_, err := s.Exec(context.WithoutCancel(t.Context()), `TRUNCATE read`)
		truncated <- err
	}()
	select {
	case <-ctx.Done():
	case <-time.After(time.Minute):
		t.Fatal("nobody noticed the waiting TRUNCATE")
	}
	if !errors.Is(context.Cause(ctx), errWaited) {
		t.Errorf("the comparison ended because of %v", context.Cause(ctx))
	}
	if _, err := comparing.Exec(t.Context(), `ROLLBACK`); err != nil {
		t.Fatal(err)
	}
	if err := <-truncated; err != nil {
		t.Error(err)
	}
}
