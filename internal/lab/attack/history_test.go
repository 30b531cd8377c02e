package attack

import (
	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pglogrepl"

	"healer/topology"
)

// history holds each author's transactions from a node's WAL, in their order there.
// Authors are nodes; transactions of an origin that belongs to no node are under the
// origin's name.
type history map[string][]transaction

// ends returns the end of each node's WAL.
func (l *lab) ends() map[string]topology.LSN {
	l.Helper()
	at := map[string]topology.LSN{}
	for _, n := range l.Mesh.Names() {
		at[n] = l.flushed(n)
	}
	return at
}

// history returns what the node has committed of each author since the given end of its
// WAL. It consumes the messages of the slot, so it can be called once.
func (l *lab) history(node string, since map[string]topology.LSN) history {
	l.Helper()
	authors := l.authors(node)
	out := history{}
	var tx transaction
	var author string
	var origin topology.LSN
	for _, m := range l.messages(node, allSlot, "any") {
		switch m := m.(type) {
		case *pglogrepl.BeginMessage:
			tx, author, origin = transaction{Time: m.CommitTime}, node, 0
		case *pglogrepl.OriginMessage:
			author, origin = m.Name, topology.LSN(m.CommitLSN)
			if n, ok := authors[m.Name]; ok {
				author = n
			}
		case *pglogrepl.InsertMessage, *pglogrepl.UpdateMessage, *pglogrepl.DeleteMessage:
			tx.Changes++
		case *pglogrepl.CommitMessage:
			if author == node {
				origin = topology.LSN(m.TransactionEndLSN)
			}
			if origin > since[author] {
				tx.LSN = origin.String()
				out[author] = append(out[author], tx)
			}
		}
	}
	return out
}

// everywhere checks that every other node has each author's own transactions in its WAL,
// once, in the same order and with the same times, and nothing else; and that all rows
// and their commit timestamps are equal.
func (l *lab) everywhere(since map[string]topology.LSN, tables ...string) {
	l.Helper()
	names := l.Mesh.Names()
	truth, histories := history{}, map[string]history{}
	for _, n := range names {
		histories[n] = l.history(n, since)
		if own, ok := histories[n][n]; ok {
			truth[n] = own
		}
	}
	if len(truth) == 0 {
		l.Error("no log has any transaction: nothing was compared")
	}
	for _, n := range names {
		if diff := cmp.Diff(truth, histories[n]); diff != "" {
			l.Errorf("transactions of each author on itself (-) and on %s (+):\n%s", n, diff)
		}
		for _, t := range tables {
			if diff := cmp.Diff(l.rows(names[0], t, true), l.rows(n, t, true)); diff != "" {
				l.Errorf("table %s on %s (-) and on %s (+):\n%s", t, names[0], n, diff)
			}
		}
	}
}
