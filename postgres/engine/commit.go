package engine

import (
	"context"
	"time"

	"healer/postgres"
)

// FirstCommit returns the first transaction after a slot's position whose commit timestamp is at or after when. It is like
// postgres.Server.FirstCommit, but uses the output plugin of the node's engine.
func (e *Engine) FirstCommit(ctx context.Context, node, slot string, when time.Time) (postgres.Commit, bool, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	if t.plugged() == nil {
		return s.FirstCommit(ctx, slot, when)
	}
	reading, err := t.readFormatInfo(ctx, s)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	by, err := t.begins(reading)
	if err != nil {
		return postgres.Commit{}, false, err
	}
	return s.FirstCommitBy(ctx, slot, when, by)
}
