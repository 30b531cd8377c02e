package receiver

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// holdLimit is how long a commit is held back. The primary ends a connection that is silent for much longer.
const holdLimit = 7 * time.Second

// These messages of protocol 2 surround the changes of a transaction that is still running, and end it.
const streamStart, streamStop, streamCommit, streamAbort wal.MsgKind = 'S', 'E', 'c', 'A'

// gate passes messages on to a store, but each commit only once its transaction is admitted. A successor has to apply
// every commit in a store, whether or not that was confirmed.
type gate struct {
	wal.Sink
	// admit may wait. fits is false if the transaction's tables have to be checked again when they are next written.
	admit func(transaction) (fits bool, _ error)

	decoder wal.Decoder
	// open has the running transactions by their ids, and block is the current one. 0 is the one that is not streamed.
	open  map[uint32]transaction
	block uint32
	// fitting and doubted have the last description of each table, by OID.
	fitting, doubted map[uint32]*wal.Relation
	journal          uint32
}

// transaction has what decides whether a node can apply one.
type transaction struct {
	// tables are those that it writes, and that are not known to fit.
	tables     []*wal.Relation
	statements []statement
	end        topology.LSN
}

// statement is a recorded one, with the id of its subtransaction if that was streamed.
type statement struct {
	journal.Record
	xid uint32
}

func newGate(to wal.Sink, admit func(transaction) (bool, error)) *gate {
	return &gate{
		Sink: to, admit: admit,
		open: map[uint32]transaction{}, fitting: map[uint32]*wal.Relation{}, doubted: map[uint32]*wal.Relation{},
	}
}

// word returns 0 if the message is too short, which the store refuses.
func word(message []byte, at int) uint32 {
	if len(message) < at+4 {
		return 0
	}
	return binary.BigEndian.Uint32(message[at:])
}

func (g *gate) Append(message []byte) error {
	if err := g.follow(message); err != nil {
		return err
	}
	return g.Sink.Append(message)
}

func (g *gate) follow(message []byte) error {
	switch wal.MsgKind(message[0]) {
	case streamStart:
		g.block = word(message, 1)
	case streamStop:
		g.block = 0
	case streamAbort:
		g.abort(word(message, 1), word(message, 5))
	case streamCommit:
		return g.commit(word(message, 1), message)
	case wal.MsgCommit:
		return g.commit(0, message)
	case wal.MsgRelation, wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		return g.change(message)
	default:
	}
	return nil
}

// change decodes only descriptions and records, because rows are many.
func (g *gate) change(message []byte) error {
	kind, body, xid := wal.MsgKind(message[0]), message[1:], uint32(0)
	if g.block != 0 {
		xid, body = word(body, 0), body[min(4, len(body)):]
	}
	isRecord := kind == wal.MsgInsert && word(body, 0) == g.journal
	if kind != wal.MsgRelation && !isRecord {
		g.check(g.doubted[word(body, 0)])
		return nil
	}
	m, err := g.decoder.Decode(slices.Concat(message[:1], body))
	switch {
	case err != nil:
		return err
	case isRecord:
		g.record(m.New, xid)
	case m.Rel.Table == schema.Journal():
		g.journal = m.Rel.ID
	case g.fitting[m.Rel.ID] == nil || !g.fitting[m.Rel.ID].SameAs(m.Rel):
		g.check(m.Rel)
	}
	return nil
}

func (g *gate) check(table *wal.Relation) {
	if table == nil {
		return
	}
	if tx := g.open[g.block]; !slices.ContainsFunc(tx.tables, table.SameAs) {
		tx.tables = append(tx.tables, table)
		g.open[g.block] = tx
	}
}

func (g *gate) record(row wal.Tuple, xid uint32) {
	if r := journal.ParseRecord(row[0].Text, row[1].Text, 0); r.SQL != "" {
		tx := g.open[g.block]
		tx.statements = append(tx.statements, statement{r, xid})
		g.open[g.block] = tx
	}
}

func (g *gate) abort(top, xid uint32) {
	tx := g.open[top]
	tx.statements = slices.DeleteFunc(tx.statements, func(s statement) bool { return s.xid == xid })
	g.open[top] = tx
	if top == xid {
		delete(g.open, top)
	}
}

func (g *gate) commit(xid uint32, message []byte) error {
	tx := g.open[xid]
	delete(g.open, xid)
	if len(tx.tables)+len(tx.statements) == 0 {
		return nil
	}
	at := max(len(message)-16, 0) // both kinds of commit end with this LSN and the time
	tx.end = topology.LSN(word(message, at))<<32 | topology.LSN(word(message, at+4))
	fits, err := g.admit(tx)
	into, from := g.doubted, g.fitting
	if fits {
		into, from = from, into
	}
	for _, table := range tx.tables {
		into[table.ID] = table
		delete(from, table.ID)
	}
	return err
}

// gated returns the store behind a gate, which leaves to the subscription what the node may be unable to apply.
func (r *reception) gated(ctx context.Context) *gate {
	var future outlook
	var confirmed topology.LSN
	return newGate(r.to, func(tx transaction) (bool, error) {
		if tx.end <= confirmed {
			return false, nil
		}
		n, err := r.readNode(ctx)
		if err != nil {
			return false, err
		}
		doubt, err := future.doubt(ctx, r.own(), n.Progress, tx)
		if err != nil || doubt == "" {
			return true, err
		}
		confirmed, err = r.awaitSubscription(ctx, tx.end, doubt)
		return false, err
	})
}

// awaitSubscription returns what the subscription has confirmed, once that includes end. The node's own progress would
// not show a transaction whose rows it has discarded.
func (r *reception) awaitSubscription(ctx context.Context, end topology.LSN, doubt string) (topology.LSN, error) {
	for began := time.Now(); time.Since(began) < holdLimit; {
		slot, _, err := r.Servers[r.sub.Provider].Slot(ctx, r.sub.Slot)
		if err != nil || slot.Confirmed >= end {
			return slot.Confirmed, err
		}
		if err := postgres.Pause(ctx, pollEvery+time.Since(began)/10); err != nil {
			return 0, err
		}
	}
	return 0, codes.New("store_failed").Transient().
		Remedyf("if the link has stopped, healer schema diff shows what %s lacks", r.Node).
		Errorf("the agent confirms no commit until %s has applied the one at %s: %s", r.Node, end, doubt)
}
