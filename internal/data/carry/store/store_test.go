package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"healer/topology"
)

func message(kind byte, fields ...any) []byte {
	m := []byte{kind}
	for _, f := range fields {
		m, _ = binary.Append(m, binary.BigEndian, f)
	}
	return m
}

// primary sends random transactions to a store, and remembers what a node has to get.
type primary struct {
	*testing.T
	*Writer
	rand *rand.Rand
	// disk has each segment as it was last flushed. beforeSync is called before each flush.
	disk       map[string][]byte
	beforeSync func()
	// committed has the rows of each transaction, of which the first confirmed were flushed. The nth ends at the LSN 10n.
	committed [][]string
	confirmed int
	// shape counts the changes of the one table's definition. rows and long are those sent, and those of the open stream.
	shape, rows, xid uint32
	long             []string
}

func newPrimary(t *testing.T, seed uint64) *primary {
	t.Helper()
	p := &primary{T: t, rand: rand.New(rand.NewPCG(seed, 1)), disk: map[string][]byte{}, beforeSync: func() {}}
	var err error
	p.Writer, err = create(filepath.Join(t.TempDir(), "store"), func() error { return nil }, func(f *os.File) (err error) {
		p.beforeSync()
		p.disk[f.Name()], err = os.ReadFile(f.Name())
		return err
	})
	p.must(err)
	t.Cleanup(func() { p.must(p.Close()) })
	p.send(kindRelation, uint32(7), p.shape)
	return p
}

func (p *primary) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *primary) send(kind byte, fields ...any) { p.must(p.Append(message(kind, fields...))) }

func (p *primary) insert(xid ...any) string {
	p.rows++
	p.send(kindInsert, append(xid, uint32(7), p.rows, bytes.Repeat([]byte{'x'}, p.rand.IntN(400<<10)))...)
	return fmt.Sprint(p.rows, " in shape ", p.shape)
}

func (p *primary) finish(rows []string, kind byte, xid ...any) {
	p.committed = append(p.committed, rows)
	end := uint64(10 * len(p.committed))
	p.send(kind, append(xid, byte(0), end-10, end, int64(0))...)
	if p.rand.IntN(2) == 0 {
		p.confirm()
	}
}

func (p *primary) confirm() {
	p.must(p.Flush())
	p.confirmed = len(p.committed)
}

// stream sends a block of the long transaction, with a subtransaction that is rolled back.
func (p *primary) stream() {
	first := p.long == nil
	if first {
		p.xid = 1000 + 2*p.rows
	}
	undone := 1001 + 2*p.rows
	p.send(kindStreamStart, p.xid, first)
	p.send(kindRelation, undone, uint32(7), p.shape)
	p.insert(undone)
	p.send(kindStreamStop)
	p.send(kindStreamAbort, p.xid, undone)
	p.send(kindStreamStart, p.xid, false)
	p.send(kindRelation, p.xid, uint32(7), p.shape)
	p.long = append(p.long, p.insert(p.xid))
	p.send(kindStreamStop)
}

func (p *primary) step() {
	switch kind := p.rand.IntN(8); {
	case kind < 2:
		p.stream()
	case kind == 2: // later transactions rely on the description in the stream
		p.shape++
		p.stream()
		p.finish(p.long, kindStreamCommit, p.xid)
		p.long = nil
	case kind == 3 && p.long != nil:
		p.send(kindStreamAbort, p.xid, p.xid)
		p.long = nil
	default:
		p.send(kindBegin, uint64(10*len(p.committed)), int64(0), uint32(1))
		p.finish([]string{p.insert(), p.insert()}, kindCommit)
	}
}

func read(dir string, applied int) (got [][]string, err error) {
	shape := -1
	err = Read(dir, topology.LSN(10*applied), func(m []byte) error {
		switch m[0] {
		case kindRelation:
			shape = int(word(m, 5))
		case kindBegin:
			got = append(got, nil)
		case kindInsert:
			got[len(got)-1] = append(got[len(got)-1], fmt.Sprint(word(m, 5), " in shape ", shape))
		}
		return nil
	})
	return got, err
}

// copyStore returns a store of the same name, in which edit has changed each segment. It leaves out those that become nil.
func (p *primary) copyStore(edit func(path string, data []byte) []byte) string {
	dir := filepath.Join(filepath.Dir(p.dir), "copy", "store")
	p.must(errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)))
	paths, _ := filepath.Glob(filepath.Join(p.dir, "*"))
	for _, path := range paths {
		data, err := os.ReadFile(path)
		p.must(err)
		if edited := edit(path, data); edited != nil {
			p.must(os.WriteFile(filepath.Join(dir, filepath.Base(path)), edited, 0o600))
		}
	}
	return dir
}

// cutPower returns the store with only some of the sectors that were not flushed.
func (p *primary) cutPower() string {
	const sector = 512
	oneIn := 1 << p.rand.IntN(12)
	return p.copyStore(func(path string, data []byte) []byte {
		flushed := make([]byte, len(data))
		copy(flushed, p.disk[path])
		for at := 0; at < len(data); at += sector {
			if p.rand.IntN(oneIn) == 0 {
				copy(data[at:], flushed[at:min(at+sector, len(data))])
			}
		}
		return data
	})
}

func TestConfirmedTransactionsSurviveAPowerCut(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		p, applied := newPrimary(t, seed), 0
		p.beforeSync = func() {
			got, err := read(p.cutPower(), applied)
			if want := p.committed[applied:]; err != nil || applied+len(got) < p.confirmed || !slices.EqualFunc(got, want[:len(got)], slices.Equal) {
				t.Fatalf("seed %d: got %v (%v), want at least the first %d of %v", seed, got, err, p.confirmed-applied, want)
			}
		}
		for range 40 {
			p.step()
			if p.rand.IntN(6) == 0 {
				applied += p.rand.IntN(len(p.committed) - applied + 1)
				p.must(p.Trim(topology.LSN(10 * applied)))
			}
		}
		p.confirm()
		p.beforeSync()
		p.send(kindStreamAbort, p.xid, p.xid)
		p.must(p.Trim(topology.LSN(10 * len(p.committed))))
		if left, _ := os.ReadDir(p.dir); len(left) != 1 || p.oldest < 2 {
			t.Errorf("seed %d: %d segments are left, from number %d on", seed, len(left), p.oldest)
		}
	}
}

func TestDamageIsNeverTakenForTheEnd(t *testing.T) {
	t.Parallel()
	p := newPrimary(t, 1)
	for p.out.next.segment < 2 || p.out.synced < frameSize {
		p.step()
		p.confirm()
	}
	flip := func(at int64) func([]byte) []byte {
		return func(data []byte) []byte { data[at] ^= 1; return data }
	}
	for name, harm := range map[string]func([]byte) []byte{
		"removed": func([]byte) []byte { return nil }, "emptied": func(d []byte) []byte { return d[:0] },
		"cut": func(d []byte) []byte { return d[:1000] }, "zeroed": func(d []byte) []byte { return make([]byte, len(d)) },
		"wrong in its header": flip(1), "wrong in a row": flip(1000), "wrong in the last commit": flip(p.out.synced - 1),
	} {
		for segment := range 3 {
			dir := p.copyStore(func(path string, data []byte) []byte {
				if path == segmentPath(p.dir, segment) {
					return harm(data)
				}
				return data
			})
			if _, err := read(dir, 0); !errors.Is(err, ErrDamaged) {
				t.Errorf("segment %d is %s: %v", segment, name, err)
			}
		}
	}
	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "gone")} {
		if _, err := read(dir, 0); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", dir, err)
		}
	}
}

func TestStoreIsPrivateAndLimited(t *testing.T) {
	p, full := newPrimary(t, 1), errors.New("full")
	for _, path := range []string{p.dir, segmentPath(p.dir, 0)} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", path, info, err)
		}
	}
	p.room = func() error { return full }
	if err := p.Append(message(kindInsert, uint32(7), make([]byte, segmentSize))); !errors.Is(err, full) {
		t.Errorf("got %v", err)
	}
}

// FuzzRead has any records in an intact frame, and any bytes after it.
func FuzzRead(f *testing.F) {
	var seed segment
	for _, m := range [][]byte{
		message(kindStreamStart, uint32(5), true), message(kindInsert|streamed, uint32(6), uint32(7)),
		{kindStreamStop},
		message(kindStreamAbort, uint32(5), uint32(6)),
		message(kindBegin, make([]byte, 20)), message(kindCommit, make([]byte, 25)), message(kindStreamCommit, uint32(5), make([]byte, 25)),
	} {
		seed.add(m[0], m[1:])
	}
	f.Add(seed.frame, []byte("torn"))
	f.Fuzz(func(t *testing.T, records, rest []byte) {
		dir := t.TempDir()
		s, err := createSegment(dir, 0, 0, func(*os.File) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		s.frame = append(s.frame, records...)
		err = s.write()
		_, torn := s.file.WriteAt(rest, s.next.offset)
		if err := errors.Join(err, torn, s.file.Close()); err != nil {
			t.Fatal(err)
		}
		last := byte(kindCommit)
		err = Read(dir, 0, func(m []byte) error { last = m[0]; return nil })
		if err != nil && !errors.Is(err, ErrDamaged) || err == nil && last != kindCommit && last != kindRelation {
			t.Errorf("the last message is %q: %v", last, err)
		}
	})
}
