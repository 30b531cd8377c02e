package keyset

import "encoding/binary"

// Most keys are touched once, and not read until the rows are compared. So a replay only appends them to an in-memory log, in the
// format of the spill files. From the log they move to the spill files. They move to their table's map instead if the set is read
// or a key is looked up while they still fit in memory.

// The append logs may use 1/logPart of the memory limit, because a key takes several times as much space once it is in a map.
const logPart = 4

// Note records one row change of a gap: whether it inserted or deleted the row, and which node committed it when.
func (t *Touched) Note(tab *Table, id []byte, source string, inserted, deleted bool, by Stamp) {
	s := t.spill
	if s == nil || t.Err != nil {
		t.noteIn(tab, id, source, inserted, deleted, by)
		return
	}
	flags := byte(flagWrote)
	if deleted {
		flags = flagTombstone
	}
	if inserted {
		flags |= flagInserted
	}
	before := len(tab.log)
	b := binary.AppendUvarint(append(tab.log, flags), uint64(len(id)))
	b = append(b, id...)
	b = binary.AppendUvarint(append(b, 1), s.number(source))
	tab.log = s.stamp(b, by)
	tab.logged++
	s.logged += len(tab.log) - before
	if s.logged > s.limit/logPart {
		t.Err = t.flush()
	}
}

// noteIn is like Note, but writes directly to the table's map.
func (t *Touched) noteIn(tab *Table, id []byte, source string, inserted, deleted bool, by Stamp) {
	e := t.AddTo(tab, id, source)
	e.Inserted = e.Inserted || inserted
	if deleted {
		e.Deleted(by)
	} else {
		e.written(by)
	}
}

// drainLogs empties the append logs, so that all keys are in the maps or the files.
func (t *Touched) drainLogs() {
	if t.spill == nil || t.spill.logged == 0 || t.Err != nil {
		return
	}
	records := 0
	for _, tab := range t.Tables {
		records += tab.logged
	}
	if t.spill.used+t.spill.logged+records*touchBytes > t.spill.limit {
		t.Err = t.flush()
		return
	}
	for _, tab := range t.Tables {
		log := tab.log
		tab.log, tab.logged = nil, 0
		t.Err = t.replayLog(tab, log)
		if t.Err != nil {
			return
		}
	}
	t.spill.logged = 0
}

// replayLog applies the records of a table's log to its map.
func (t *Touched) replayLog(tab *Table, log []byte) error {
	return eachLogged(log, func(l logged) error {
		source, err := t.spill.name(l.source)
		if err != nil {
			return err
		}
		author, err := t.spill.name(l.author)
		if err != nil {
			return err
		}
		t.noteIn(tab, l.id, source, l.flags&flagInserted != 0, l.flags&flagTombstone != 0, Stamp{At: l.at, Author: author})
		return t.Err
	})
}

// logged is one decoded record of a table's append log of touched keys.
type logged struct {
	record, id     []byte
	flags          byte
	source, author uint64
	at             int64
}

// eachLogged calls yield with each record of a log.
func eachLogged(log []byte, yield func(logged) error) error {
	for b := log; len(b) > 0; {
		l := logged{record: b, flags: b[0]}
		number := func() uint64 {
			n, w := binary.Uvarint(b)
			b = b[w:]
			return n
		}
		b = b[1:]
		n := number()
		l.id, b = b[:n], b[n:]
		number() // one holder
		l.source = number()
		at, w := binary.Varint(b)
		b = b[w:]
		l.at, l.author = at, number()
		l.record = l.record[:len(l.record)-len(b)]
		if err := yield(l); err != nil {
			return err
		}
	}
	return nil
}
