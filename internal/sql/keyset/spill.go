package keyset

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Spill says where touched keys are stored when they need too much memory. Without a
// directory all of them stay in memory.
type Spill struct {
	// Dir is an existing directory that only this agent uses. Files are created there as
	// needed and removed by Touched.Close; RemoveSpilled removes those of an agent that
	// was killed.
	Dir string
	// Bytes is roughly how much memory the touched keys may use: 32 MiB by default.
	Bytes int
}

const (
	spillPrefix = "touched-"
	spillBytes  = 32 << 20
	// fan is the number of files among which keys are divided by their hash. A file that
	// is too large for memory is divided again.
	fan = 32
	// fanBits is how many bits of the hash each level of division uses.
	fanBits   = 5
	maxLevels = 12
	// touchBytes is roughly the memory for one Row, without its key.
	touchBytes = 160
)

// RemoveSpilled removes the files of spilled keys that a killed agent has left in its
// directory. No recovery may be using the directory.
func RemoveSpilled(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot list the temporary files in which Healer keeps the keys of changed rows: %w", err)
	}
	var errs []error
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), spillPrefix) {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}

// spill is the part of a Touched that is on disk: files partitioned by hash, with a
// record for each time that a key was spilled. Reading combines a key's records in the
// order in which they were written.
type spill struct {
	limit int
	base  string
	// dir is created with the first file.
	dir    string
	seed   maphash.Seed
	tables int
	used   int
	// logged is the total size in bytes of the tables' append logs; see touchlog.go.
	logged int
	// names holds the names of origins and sources, which records refer to by number.
	names []string
}

func newSpill(o Spill) *spill {
	if o.Dir == "" {
		return nil
	}
	if o.Bytes <= 0 {
		o.Bytes = spillBytes
	}
	return &spill{limit: o.Bytes, base: o.Dir, seed: maphash.MakeSeed()}
}

func (s *spill) number(name string) uint64 {
	i := slices.Index(s.names, name)
	if i < 0 {
		i = len(s.names)
		s.names = append(s.names, name)
	}
	return uint64(i)
}

func (s *spill) name(i uint64) (string, error) {
	if i >= uint64(len(s.names)) {
		return "", fmt.Errorf("a temporary file of Healer in %s is damaged: check that disk, and run the command or recovery again", s.dir)
	}
	return s.names[i], nil
}

func (s *spill) part(id string, level int) int {
	return int(maphash.String(s.seed, id)>>(level*fanBits)) & (fan - 1) //nolint:gosec // a few bits
}

// partOf is like part at level 0, for a key given as bytes.
func (s *spill) partOf(id []byte) int {
	return int(maphash.Bytes(s.seed, id)) & (fan - 1) //nolint:gosec // a few bits
}

// room reserves memory for a new key, and spills all keys if the limit is reached. After a spill, the caller must not change
// any Row that it still holds.
func (t *Touched) room(id string) {
	s := t.spill
	if s == nil || t.Err != nil {
		return
	}
	if s.used+len(id)+touchBytes > s.limit && s.used > 0 {
		t.Err = t.flush()
	}
	s.used += len(id) + touchBytes
}

// The flags of a record, in the order in which Row.flags sets them.
const (
	flagInserted = 1 << iota
	flagUncertain
	flagTombstone
	flagWrote
	flagLost
	flagTaken
)

func (s *spill) encode(b []byte, id string, e *Row) []byte {
	b = append(b, e.flags())
	b = binary.AppendUvarint(b, uint64(len(id)))
	b = append(b, id...)
	b = s.nodes(b, e.Holders)
	if e.Tombstone != nil {
		b = s.stamp(b, *e.Tombstone)
	}
	if e.wrote != (Stamp{}) {
		b = s.stamp(b, e.wrote)
	}
	if e.LostClash != nil {
		b = s.stamp(s.stamp(b, e.LostClash.Write), e.LostClash.To)
	}
	if len(e.Taken) > 0 {
		b = s.nodes(b, e.Taken)
	}
	return b
}

func (s *spill) nodes(b []byte, nodes []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(nodes)))
	for _, n := range nodes {
		b = binary.AppendUvarint(b, s.number(n))
	}
	return b
}

func (s *spill) stamp(b []byte, at Stamp) []byte {
	return binary.AppendUvarint(binary.AppendVarint(b, at.At), s.number(at.Author))
}

func (e *Row) flags() byte {
	flags := byte(0)
	for i, set := range [...]bool{e.Inserted, e.uncertain, e.Tombstone != nil, e.wrote != Stamp{}, e.LostClash != nil, len(e.Taken) > 0} {
		if set {
			flags |= 1 << i
		}
	}
	return flags
}

// decode reads one record.
func (s *spill) decode(r *bufio.Reader) (string, *Row, error) {
	flags, err := r.ReadByte()
	if err != nil {
		return "", nil, err
	}
	d := &spillReader{r: r, s: s}
	id := d.bytes()
	e := &Row{Inserted: flags&flagInserted != 0, uncertain: flags&flagUncertain != 0}
	e.Holders = d.names()
	if flags&flagTombstone != 0 {
		tombstone := d.stamp()
		e.Tombstone = &tombstone
	}
	if flags&flagWrote != 0 {
		e.wrote = d.stamp()
	}
	if flags&flagLost != 0 {
		e.LostClash = &LostClash{Write: d.stamp(), To: d.stamp()}
	}
	if flags&flagTaken != 0 {
		e.Taken = d.names()
	}
	if d.err != nil {
		return "", nil, fmt.Errorf("a temporary file with the primary keys of changed rows cannot be read back (%w): check the disk of the data directory, and run the command or recovery again", d.err)
	}
	return id, e, nil
}

// spillReader reads the fields of a record, and keeps the first error.
type spillReader struct {
	r   *bufio.Reader
	s   *spill
	err error
}

func (d *spillReader) count() uint64 {
	if d.err != nil {
		return 0
	}
	n, err := binary.ReadUvarint(d.r)
	d.err = err
	return n
}

func (d *spillReader) name() string {
	n := d.count()
	if d.err != nil {
		return ""
	}
	name, err := d.s.name(n)
	d.err = err
	return name
}

func (d *spillReader) names() (nodes []string) {
	for range d.count() {
		nodes = append(nodes, d.name())
	}
	return nodes
}

func (d *spillReader) bytes() string {
	n := d.count()
	if d.err != nil {
		return ""
	}
	b := make([]byte, n)
	_, d.err = io.ReadFull(d.r, b)
	return string(b)
}

func (d *spillReader) stamp() Stamp {
	if d.err != nil {
		return Stamp{}
	}
	at, err := binary.ReadVarint(d.r)
	d.err = err
	return Stamp{At: at, Author: d.name()}
}

// Each calls yield once for every key of the table. Spilled keys are read one hash partition at a time, so that only one
// partition is in memory, in addition to the keys that were not spilled.
func (t *Touched) Each(tab *Table, yield func(id string, e *Row) error) error {
	t.drainLogs()
	if t.Err != nil {
		return t.Err
	}
	if tab.spilled == "" {
		for id, e := range tab.keys {
			if err := yield(id, e); err != nil {
				return err
			}
		}
		return nil
	}
	// Spill the keys that are still in memory too, so that all records of a key are in the same file.
	if err := t.flush(); err != nil {
		t.Err = err
		return err
	}
	return t.spill.fold(tab.spilled, 0, yield)
}

// follow merges a later record of the same key into e.
func (e *Row) follow(later *Row) {
	e.Inserted = e.Inserted || later.Inserted
	for _, h := range later.Holders {
		e.hold(h)
	}
	for _, n := range later.Taken {
		if !slices.Contains(e.Taken, n) {
			e.Taken = append(slices.Clip(e.Taken), n)
		}
	}
	if later.wrote != (Stamp{}) {
		e.written(later.wrote)
	}
	if later.LostClash != nil {
		e.NoteLostClash(*later.LostClash)
	}
	if later.Tombstone != nil {
		e.Deleted(*later.Tombstone)
	}
}

// hold records a source whose WAL contains the change.
func (e *Row) hold(source string) {
	if source != "" && !slices.Contains(e.Holders, source) {
		e.Holders = append(slices.Clip(e.Holders), source)
	}
}

// Mode returns where the keys are: "memory", or "disk" if some were spilled.
func (t *Touched) Mode() string {
	if t.spill != nil && t.spill.dir != "" {
		return "disk"
	}
	return "memory"
}

// Close removes the files of spilled keys. The Touched cannot be used after it.
func (t *Touched) Close() error {
	if t == nil || t.spill == nil || t.spill.dir == "" {
		return nil
	}
	dir := t.spill.dir
	t.spill.dir = ""
	if !strings.HasPrefix(filepath.Base(dir), spillPrefix) {
		return fmt.Errorf("internal error (please report it as a bug): %s was not removed, because it is not one of Healer's temporary directories", dir)
	}
	return os.RemoveAll(dir)
}
