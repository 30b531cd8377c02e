package engine

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// holdBody disables a subscription and records that on the server, provided that it is enabled and has no such record (mark) yet.
// As in postgres.DDL, event triggers get the database's own search path.
const holdBody = `BEGIN
	IF EXISTS (SELECT FROM pg_subscription WHERE oid = %d AND subenabled)
		AND NOT EXISTS (SELECT FROM pg_replication_origin WHERE starts_with(roname, %s) OR starts_with(roname, %s)) THEN
		PERFORM pg_replication_origin_create(%s);
		SET LOCAL search_path TO DEFAULT;
		EXECUTE %s;
	END IF;
END`

// hold is TakeOver for the subscription to a new primary, which clients are waiting for, so it takes only one round trip.
// It does not wait for the worker to exit: nobody needs the replication origin, and a worker rereads its subscription
// before each transaction.
func hold(ctx context.Context, s *postgres.Server, t nodeDialect, sub topology.Subscription) (topology.Takeover, error) {
	m := mark.Takeover{Takeover: topology.Takeover{Cause: term.Held, From: sub.Progress}, Subscription: sub.ID, Provider: sub.Provider}
	fences, takeovers := mark.FencesOf(s.Database(), sub.ID), mark.TakeoversOf(s.Database(), sub.ID)
	body := fmt.Sprintf(holdBody, sub.ID, postgres.Literal(fences), postgres.Literal(takeovers), postgres.Literal(m.Name(s.Database())), postgres.Literal(t.Disable(sub.Name)))
	var names []string
	locks := slices.Concat(postgres.LockedMarks(fences, &names), postgres.LockedMarks(takeovers, &names))
	return m.Takeover, s.Batch(ctx, append(locks, postgres.Query{SQL: "DO " + postgres.Literal(body)})...)
}
