package member_test

import (
	"errors"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/postgres"
)

func TestNewSubscriptionMakesWayForAMigration(t *testing.T) {
	t.Parallel()
	l := workflowtest.With(t.Context(), t, localpg.Options{Schema: []string{"CREATE TABLE old ()"}})
	old, _ := l.Engine.Observe(t.Context(), "n1").From("n2")
	link, _, err := l.Engine.LinkOf(t.Context(), "n1", "n2")
	l.Must(err, l.Engine.Disable(t.Context(), "n1", old.ID))
	client, err := l.Servers["n1"].Session(t.Context())
	l.Must(err)
	defer postgres.Hangup(client)
	l.Must(client.Exec(t.Context(), "BEGIN; LOCK public.old").Close())

	joined := make(chan error, 1)
	go func() {
		_, err := l.Engine.Join(t.Context(), "n1", link, 0, old.ID)
		joined <- err
	}()
	l.Eventually("the subscription waits for the table", func() error {
		if !pgtest.Value[bool](l.Lab, "n1", "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'old'::regclass AND NOT granted)") {
			return errors.New("not yet")
		}
		return nil
	})
	l.Must(client.Exec(t.Context(), "DROP TABLE public.old; COMMIT").Close())
	l.Exec("n2", "DROP TABLE old")
	l.Must(<-joined)
}
