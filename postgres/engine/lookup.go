package engine

import (
	"context"
	"slices"

	"healer/postgres"
	"healer/postgres/mark"
)

// found is the state of a subscription in a transaction.
type found struct {
	exists  bool
	name    string
	enabled bool
}

// lookup reads a subscription by its id, because its name may have changed. The queries in before are sent first,
// in the same round trip.
func lookup(ctx context.Context, tx postgres.Tx, t nodeDialect, id uint32, before ...postgres.Query) (found, error) {
	var rows []struct {
		Name    string `json:"name"`
		Enabled bool   `json:"enabled"`
	}
	sql := "SELECT coalesce(jsonb_agg(f), '[]') FROM (" + t.Find() + ") f(name, enabled)"
	if err := postgres.Read(ctx, tx, append(before, postgres.Query{SQL: sql, Args: []any{int64(id)}, Into: &rows})...); err != nil || len(rows) == 0 {
		return found{}, err
	}
	return found{exists: true, name: rows[0].Name, enabled: rows[0].Enabled}, nil
}

// locked is a subscription with the marks, the records on the server that say why Healer has disabled it.
type locked struct {
	found
	fences []string
	// takeover is the mark that says why Healer has taken the subscription over. It is valid only if taken is set.
	takeover mark.Takeover
	taken    bool
}

// lockSubscription locks the subscription's marks (for a lost provider, or for a link that Healer has taken over) against other
// writers until the end of the transaction, and then reads them and the subscription.
func lockSubscription(ctx context.Context, tx postgres.Tx, s *postgres.Server, t nodeDialect, id uint32) (now locked, err error) {
	var takeovers []string
	sub, err := lookup(ctx, tx, t, id, slices.Concat(
		postgres.LockedMarks(mark.FencesOf(s.Database(), id), &now.fences),
		postgres.LockedMarks(mark.TakeoversOf(s.Database(), id), &takeovers),
	)...)
	now.found = sub
	now.takeover, now.taken = mark.FindTakeover(s.Database(), id, takeovers)
	return now, err
}
