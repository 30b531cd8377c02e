package check

import (
	"slices"
	"strings"
	"time"

	"healer/chaos/history"
)

// spock is the name of the engine. The rules of this file are for what it does itself,
// also in a mesh without Healer; see docs/reference/engines.md.
const spock = "spock"

// unreported is for how long before a crash the provider may not have received
// confirmations of what the subscriber had applied.
const unreported = 5 * time.Second

// repeated reports whether Spock may have applied the transaction twice on a node. What a
// server had applied when it crashed, and had not reported yet, is sent again; and of a
// replication origin only the last checkpoint is left then, so that it is applied again. A row
// with a key is found, and may be written once more, out of order; one without stands there
// twice.
func (f *facts) repeated(node string, t history.Transaction) bool {
	return f.Engine == spock && t.Node != node && slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool {
		return crashes(x, node) && f.ended(t) >= x.From-unreported && f.ended(t) <= x.Over(f.Length)
	})
}

// restored reports whether Spock may have brought a deleted row back for good: all nodes have crashed,
// and the transaction that had written the row was applied again on one of them. Then nobody can tell
// that the row was deleted.
func (f *facts) restored(winners []write, row history.Row, there bool) bool {
	t, known := f.byID[row.Transaction]
	if f.Engine != spock || !there || !known || slices.ContainsFunc(winners, func(w write) bool { return !w.deletes }) {
		return false
	}
	for _, node := range f.Nodes {
		if !slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool { return crashes(x, node) }) {
			return false
		}
	}
	return slices.ContainsFunc(f.Nodes, func(node string) bool { return f.repeated(node, t) })
}

// restamped reports whether two versions of a row differ only in their time, because Spock has moved that of
// a prepared transaction: its servers write commits to the log with growing times, and keep the time from
// before that for COMMIT PREPARED. The other nodes have the time of the log.
func (f *facts) restamped(a, b history.Row) bool {
	return f.Engine == spock && a.Value == b.Value && a.Transaction == b.Transaction && f.byID[a.Transaction].Kind == "prepared"
}

// crashes reports whether the fault may have ended the node's server.
func crashes(x history.FaultRecord, node string) bool {
	return slices.Contains(x.Lost, node) && x.Kind != "server_freeze" && x.Kind != "together" && !strings.HasPrefix(x.Kind, "link_")
}

// comparable reports whether the survivors' progress of an origin has to be the same.
// Spock also moves it at transactions that have nothing for the subscriber, if it updates
// its own tables at that time.
func (f *facts) comparable() bool { return f.Engine != spock }
