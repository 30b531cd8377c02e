package wal

import (
	"bytes"
	"encoding/json"

	"healer/topology"
)

// afterPrefix begins the records of healer_ddl.come_after. PostgreSQL prints the keys of a jsonb in a fixed order.
const afterPrefix = `{"kind": "columns", "after": `

// After is a record of the journal which says that the rest of its transaction builds on another node's transactions.
type After struct{ id, record []byte }

// Row returns the row of the journal.
func (a After) Row() Tuple {
	return Tuple{{Kind: DatumText, Text: a.id}, {Kind: DatumText, Text: a.record}}
}

// Awaited returns that node, and where the last of those transactions ends.
func (a After) Awaited() (node string, lsn topology.LSN, err error) {
	var r struct {
		After struct {
			Node string
			LSN  topology.LSN
		}
	}
	err = json.Unmarshal(a.record, &r)
	return r.After.Node, r.After.LSN, err
}

// holdAfter reports whether the change inserts or deletes such a record, which then goes with the next change.
func (r *Reader) holdAfter() bool {
	c := &r.change
	switch {
	case !c.Journal():
		return false
	case c.Kind != MsgInsert:
		return len(c.After) > 0
	case len(c.New) != 2 || !bytes.HasPrefix(c.New[1].Text, []byte(afterPrefix)):
		return false
	}
	c.After = append(c.After, After{bytes.Clone(c.New[0].Text), bytes.Clone(c.New[1].Text)})
	return true
}

// isAfter is for the rest of an INSERT into the journal, from the kind of its tuple on.
func isAfter(tuple []byte) bool {
	const recordAt = 1 + 2 + (1 + 4 + 36) + (1 + 4) // the kind, the number of columns, a UUID, and the record's header
	return len(tuple) > recordAt && bytes.HasPrefix(tuple[recordAt:], []byte(afterPrefix))
}
