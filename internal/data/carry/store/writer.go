package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"

	"healer/internal/file/atomicfile"
	"healer/topology"
)

// Writer fills a new store. After an error it must only be closed. Trim and Commits may be called beside the other methods.
type Writer struct {
	dir string
	// room is asked before each new segment.
	room func() error

	mu  sync.Mutex
	out *segment
	// oldest is the first segment that is left. needed has, for each, the end of the last commit of a transaction that began in it.
	oldest int
	needed map[int]topology.LSN
	// open has the segments in which the unfinished transactions began, by their ids; the one that is not streamed is 0.
	open map[uint32]int
	// inBlock is set between kindStreamStart and kindStreamStop.
	inBlock bool
	// The server describes a table once, but a segment must be readable without the earlier ones. So relations has the latest
	// descriptions, and described the tables for which a reader of this segment has seen that.
	relations map[uint32][]byte
	described map[uint32]bool

	commits      int64
	end, flushed topology.LSN
}

// Create makes an empty store that survives a power cut. An error from room keeps it from growing.
func Create(dir string, room func() error) (*Writer, error) { return create(dir, room, syncData) }

func create(dir string, room func() error, sync func(*os.File) error) (*Writer, error) {
	if err := atomicfile.MkdirAll(dir); err != nil {
		return nil, err
	}
	if err := room(); err != nil {
		return nil, err
	}
	out, err := createSegment(dir, 0, 0, sync)
	if err != nil {
		return nil, err
	}
	return &Writer{
		dir: dir, room: room, out: out, needed: map[int]topology.LSN{}, open: map[uint32]int{},
		relations: map[uint32][]byte{}, described: map[uint32]bool{},
	}, nil
}

// Append adds a message of the stream, and may overwrite its first byte.
func (w *Writer) Append(message []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.inBlock && len(message) > 0 && !bytes.ContainsRune([]byte{kindStreamStop, kindOrigin, kindType}, rune(message[0])) {
		message[0] |= streamed
	}
	if !wellFormed(message) || !w.add(message) {
		return fmt.Errorf("the agent cannot store the primary's commits, because it does not understand a pgoutput message (type %.1q, %d bytes); please report this as a bug, with the server's version", message, len(message))
	}
	switch {
	case w.out.size()+frameHeader >= segmentSize:
		return w.rollOver()
	case len(w.out.frame) >= frameSize:
		return w.out.write()
	}
	return nil
}

// add reports whether the message fits those before it.
func (w *Writer) add(m []byte) (fits bool) {
	switch m[0] {
	case kindOrigin, kindType:
		return true
	case kindRelation:
		w.learn(bytes.Clone(m))
		return true
	case kindBegin:
		w.open[0], fits = w.out.next.segment, true
	case kindInsert, kindUpdate, kindDelete:
		fits = w.describe(m[1:5])
	case kindTruncate:
		fits = w.describe(m[6:])
	case kindCommit:
		fits = w.commit(0, m)
	case kindStreamCommit:
		clear(w.described)
		fits = w.commit(word(m, 1), m)
	default:
		fits = w.followStream(m)
	}
	w.out.add(m[0], m[1:])
	return fits
}

func (w *Writer) followStream(m []byte) (fits bool) {
	switch m[0] {
	case kindStreamStart:
		if first := m[5] == 1; first {
			w.open[word(m, 1)] = w.out.next.segment
		}
		_, w.inBlock = w.open[word(m, 1)]
	case kindStreamStop:
		w.inBlock = false
		return true
	case kindStreamAbort:
		delete(w.open, word(m, 5))
		return true
	case kindRelation | streamed:
		w.learn(withoutXID(nil, m))
	}
	return w.inBlock
}

// learn keeps a table's description, even from a transaction that may be rolled back. pgoutput has one cache entry for
// all transactions, and describes the table again whenever that has changed (get_rel_sync_entry in pgoutput.c).
func (w *Writer) learn(relation []byte) {
	w.relations[word(relation, 1)] = relation
	delete(w.described, word(relation, 1))
}

// describe adds the descriptions of the tables with these OIDs, unless the segment has them.
func (w *Writer) describe(oids []byte) (known bool) {
	for at := 0; at < len(oids); at += 4 {
		id := word(oids, at)
		if w.described[id] {
			continue
		}
		if w.relations[id] == nil {
			return false
		}
		w.out.add(kindRelation, w.relations[id][1:])
		w.described[id] = true
	}
	return true
}

func (w *Writer) commit(id uint32, m []byte) (begun bool) {
	first, begun := w.open[id]
	delete(w.open, id)
	if begun {
		_, end, _ := commitFields(m)
		w.end = lsn(end)
		w.needed[first] = w.end
		w.commits++
	}
	return begun
}

// rollOver makes the next segment before the full one says that there is one.
func (w *Writer) rollOver() error {
	full := w.out
	if err := w.room(); err != nil {
		return err
	}
	next, err := createSegment(w.dir, full.next.segment+1, w.end, full.sync)
	if err != nil {
		return err
	}
	w.out = next
	clear(w.described)
	full.add(kindLast, nil)
	return errors.Join(full.flush(), full.file.Close())
}

// Flush returns once every commit that was appended would survive a power cut.
func (w *Writer) Flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.flushed == w.end {
		return nil
	}
	w.flushed = w.end
	return w.out.flush()
}

// Commits returns how many transactions were appended, and where the last one ends.
func (w *Writer) Commits() (int64, topology.LSN) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.commits, w.end
}

// Trim removes the segments that a node no longer needs, if it has durably applied the transactions up to that LSN.
func (w *Writer) Trim(applied topology.LSN) error {
	for from, to := w.forget(applied); from < to; from++ {
		if err := os.Remove(segmentPath(w.dir, from)); err != nil {
			return err
		}
	}
	return nil
}

func (w *Writer) forget(applied topology.LSN) (from, to int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	from, inUse := w.oldest, w.out.next.segment
	for _, first := range w.open {
		inUse = min(inUse, first)
	}
	for ; w.oldest < inUse && w.needed[w.oldest] <= applied; w.oldest++ {
		delete(w.needed, w.oldest)
	}
	return from, w.oldest
}

// Close does not flush.
func (w *Writer) Close() error { return w.out.file.Close() }
