// Package store keeps the transactions that an agent has confirmed to the primary, until its node has applied them.
//
// A store is a directory of numbered segments. Each is a series of frames, and a frame holds records: the messages of pgoutput's
// protocol 2, each after its length as a uvarint. A frame begins with four little-endian 32-bit words:
//
//	the length of its records
//	how much of the segment was on disk when it was written
//	the CRC-32C of its records
//	the CRC-32C of the store's name, the frame's position and the three words above
//
// A crash may tear what was written after the last flush, which was not confirmed. The second word tells that from damage.
package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
)

const (
	// segmentSize is the length of a segment from its creation on, so a shorter one has been cut. Its last frame may exceed that.
	segmentSize = 4 << 20
	frameHeader = 16
)

// The first byte of a record is its kind. These are not among pgoutput's.
const (
	// kindFirst begins a segment, with the end of the last commit before it. kindLast ends one that has a successor.
	kindFirst, kindLast = 'h', 'n'
	// streamed is added to the kind of a message between kindStreamStart and kindStreamStop, which begins with a transaction id.
	streamed = 0x80
)

// These kinds are pgoutput's.
const (
	kindBegin, kindCommit, kindRelation                                = 'B', 'C', 'R'
	kindInsert, kindUpdate, kindDelete, kindTruncate                   = 'I', 'U', 'D', 'T'
	kindStreamStart, kindStreamStop, kindStreamCommit, kindStreamAbort = 'S', 'E', 'c', 'A'
	kindOrigin, kindType                                               = 'O', 'Y'
)

// ErrDamaged means that transactions which may have been confirmed cannot be read.
var ErrDamaged = errors.New("the agent's copy of the primary's latest commits is lost or damaged, so a failover that needs them has to wait until the failed primary is back")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// wellFormed reports whether a record has the fields that this package reads.
func wellFormed(record []byte) bool {
	if len(record) == 0 {
		return false
	}
	n := len(record)
	switch record[0] {
	case kindLast, kindStreamStop, kindOrigin, kindType:
		return true
	case kindRelation, kindInsert, kindUpdate, kindDelete, kindStreamStart:
		return n >= 6
	case kindTruncate:
		return n >= 6 && (n-6)%4 == 0
	case kindFirst, kindStreamAbort, kindRelation | streamed, kindInsert | streamed, kindUpdate | streamed, kindDelete | streamed, kindTruncate | streamed:
		return n >= 9
	case kindBegin:
		return n == 21
	case kindCommit:
		return n == 26
	case kindStreamCommit:
		return n == 30
	}
	return false
}

// word returns the 32-bit field of a message at that offset: a transaction id, or a table's OID.
func word(message []byte, at int) uint32 { return binary.BigEndian.Uint32(message[at:]) }

// commitFields splits the end of a kindCommit or kindStreamCommit message.
func commitFields(message []byte) (start, end, time []byte) {
	tail := message[len(message)-24:]
	return tail[:8], tail[8:16], tail[16:]
}

// withoutXID appends a streamed message to buf as protocol 1 has it.
func withoutXID(buf, message []byte) []byte {
	return append(append(buf, message[0]&^streamed), message[5:]...)
}

// place is where a frame begins.
type place struct {
	segment int
	offset  int64
}

func segmentPath(dir string, number int) string {
	return filepath.Join(dir, fmt.Sprintf("%012d", number))
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// headerSum binds a frame to its place, so that neither a copied segment nor the text of a row passes for one.
func headerSum(dir string, at place, header []byte) uint32 {
	b := binary.AppendVarint(binary.AppendVarint([]byte(filepath.Base(dir)), int64(at.segment)), at.offset)
	return checksum(append(b, header[:frameHeader-4]...))
}
