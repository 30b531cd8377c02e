package wal

import (
	"encoding/binary"
	"testing"

	"healer/topology"
)

// A streamed migration commits at the LSN 500, between two blocks of another transaction.
func TestMigrationHasToLieWithinABlock(t *testing.T) {
	t.Parallel()
	const batch, migration, journal = uint32(7), uint32(8), uint32(9)
	for name, c := range map[string]struct {
		end, heard, next topology.LSN
		trusted          bool
	}{
		"within the next":                          {end: 100, next: 200, trusted: true},
		"at the end of the last":                   {end: 500, next: 600, trusted: true},
		"at the start of the next":                 {end: 100, heard: 300, next: 500, trusted: true},
		"between them":                             {end: 100, heard: 300, next: 600},
		"the commit may have cut the last":         {end: 100, next: 500},
		"a keepalive during the commit is no help": {end: 100, heard: 476, next: 500},
	} {
		b := blocks{journal: journal, open: map[uint32]unfinished{}}
		trusted := true
		send := func(at topology.LSN, kind MsgKind, fields ...any) {
			message := []byte{byte(kind)}
			for _, f := range fields {
				message, _ = binary.Append(message, binary.BigEndian, f)
			}
			trusted = trusted && b.follow(message, at) == nil
		}
		send(50, msgStreamStart, batch)
		send(c.end, msgStreamStop)
		b.pass(c.heard)
		send(400, msgStreamStart, migration)
		send(400, MsgInsert, migration, journal)
		send(500, msgStreamStop)
		send(550, msgStreamCommit, migration, byte(0), uint64(500))
		b.pass(550)
		send(c.next, msgStreamStart, batch)
		if trusted != c.trusted {
			t.Errorf("%s: trusted is %v", name, trusted)
		}
	}
}
