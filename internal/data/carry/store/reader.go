package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"healer/internal/file/atomicfile"
	"healer/topology"
)

// Read passes to emit the committed transactions that end after the LSN applied, in commit order and as messages of pgoutput's
// protocol 1. Each message is valid only during the call. If a transaction may be missing, the error is ErrDamaged.
func Read(dir string, applied topology.LSN, emit func(message []byte) error) error {
	oldest, err := oldestSegment(dir)
	if err != nil {
		return err
	}
	r := &reader{applied: applied, emit: emit, ahead: cursor{dir: dir}, behind: cursor{dir: dir}, open: map[uint32]*pending{}}
	if err := r.begin(oldest); err != nil {
		return err
	}
	for {
		record, err := r.ahead.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = r.take(record)
		}
		if err != nil {
			return err
		}
	}
}

// reader finds a transaction's commit with one cursor, and then reads its changes with the other.
type reader struct {
	applied       topology.LSN
	emit          func([]byte) error
	ahead, behind cursor
	// open has the same keys as in Writer, without the transactions whose beginning was trimmed. Nor has it one that is applied and not streamed.
	open map[uint32]*pending
	buf  []byte
}

type pending struct {
	xid    []byte
	blocks []position
	// aborted are its subtransactions that were rolled back.
	aborted []uint32
}

func lsn(field []byte) topology.LSN { return topology.LSN(binary.BigEndian.Uint64(field)) }

func (r *reader) begin(segment int) error {
	if err := r.ahead.seek(position{place: place{segment: segment}}); err != nil {
		return err
	}
	first, err := r.ahead.next()
	if err != nil || first[0] != kindFirst || lsn(first[1:]) > r.applied {
		return damaged("the segment files before %s are missing", segmentPath(r.ahead.dir, segment))
	}
	return nil
}

func (r *reader) take(m []byte) error {
	switch m[0] {
	case kindRelation:
		if r.open[0] == nil {
			return r.emit(m)
		}
	case kindBegin:
		if lsn(m[1:]) >= r.applied {
			r.open[0] = &pending{xid: slices.Clone(m[17:]), blocks: []position{r.ahead.position}}
		}
	case kindCommit:
		return r.commit(0, m)
	case kindStreamStart:
		if first := m[5] == 1; first {
			r.open[word(m, 1)] = &pending{xid: slices.Clone(m[1:5])}
		}
		if tx := r.open[word(m, 1)]; tx != nil {
			tx.blocks = append(tx.blocks, r.ahead.position)
		}
	case kindStreamAbort:
		if tx := r.open[word(m, 1)]; tx != nil {
			tx.aborted = append(tx.aborted, word(m, 5))
		}
		delete(r.open, word(m, 5))
	case kindStreamCommit:
		return r.commit(word(m, 1), m)
	}
	return nil
}

func (r *reader) commit(id uint32, m []byte) error {
	tx := r.open[id]
	delete(r.open, id)
	start, end, time := commitFields(m)
	switch {
	case lsn(start) < r.applied:
		return nil
	case tx == nil:
		return damaged("%s lacks the beginning of the transaction that ends at %s", r.ahead.dir, lsn(end))
	}
	if err := r.emit(slices.Concat([]byte{kindBegin}, start, time, tx.xid)); err != nil {
		return err
	}
	slices.Sort(tx.aborted)
	for _, block := range tx.blocks {
		if err := r.emitBlock(block, tx.aborted); err != nil {
			return err
		}
	}
	return r.emit(slices.Concat([]byte{kindCommit, 0}, start, end, time))
}

func (r *reader) emitBlock(at position, aborted []uint32) error {
	err := r.behind.seek(at)
	for err == nil {
		var m []byte
		m, err = r.behind.next()
		switch {
		case err != nil, m[0] == kindFirst, m[0] == kindLast:
		case m[0] == kindCommit, m[0] == kindStreamStop:
			return nil
		case m[0]&streamed == 0:
			err = r.emit(m)
		default:
			if _, undone := slices.BinarySearch(aborted, word(m, 1)); !undone || m[0] == kindRelation|streamed {
				r.buf = withoutXID(r.buf[:0], m)
				err = r.emit(r.buf)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return damaged("%s has an incomplete transaction", r.behind.dir)
	}
	return err
}

// FirstAttempt returns the node's progress when the store was first applied, and notes the present one if that is now. A later attempt
// has to read from there, because the progress may include a transaction that was aborted. The note is the name of an empty file, so
// that it fits on a full disk.
func FirstAttempt(dir string, progress topology.LSN) (topology.LSN, error) {
	const name = "applied-from-%x"
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, damaged("%s is missing", dir)
	}
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		var from uint64
		if n, _ := fmt.Sscanf(e.Name(), name, &from); n == 1 && topology.LSN(from) <= progress {
			return topology.LSN(from), nil
		}
	}
	return progress, errors.Join(os.WriteFile(filepath.Join(dir, fmt.Sprintf(name, uint64(progress))), nil, 0o600), atomicfile.SyncDir(dir))
}
