package replay

import (
	"context"
	"errors"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/topology"
)

// Single applies one transaction of a live origin, which must be its first own in the stream and change only these tables.
// Unlike a backlog, it applies nothing if an UPDATE finds no row. After an error the caller must end the session.
func Single(ctx context.Context, s *apply.Session, stream *wal.Stream, tx wal.Transaction, tables []topology.TableName) error {
	l := &backlogPass{backlog: &duplicate.Backlog{}, session: s}
	l.calls = apply.New(s, &apply.Report{}, apply.NewClashes())
	gap := Gap{Origin: s.Target.Origin, Source: s.Target.Origin, Tables: tables}
	l.replay = newReplay(gap, s.Target.Node, s.Progress(), l.calls, l.calls.Table)
	err := l.read(ctx, wal.NewReader(stream), func(ctx context.Context, m *wal.Change) error {
		switch {
		case m.Tx.Origin != "":
			return nil
		case m.Tx.CommitLSN != tx.CommitLSN, tx.CommitLSN < l.applied:
			return errNotNext
		case m.Kind == wal.MsgCommit:
			if err := l.calls.RequireRows(ctx); err != nil {
				return err
			}
		}
		return l.take(ctx, m)
	})
	if err == nil && !l.tx.touched {
		return errNotNext
	}
	return err
}

var errNotNext = errors.New("it is not the subscription's next transaction")
