// Package saved stores the row versions that repairs have replaced. Each repair has one file, which only its owner can read.
// No file is created until there is a version to save.
package saved

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/data/repair/gate"
	"healer/internal/file/atomicfile"
	"healer/topology"
)

const suffix = ".jsonl"

// Store writes the repairs of one directory. It is safe for concurrent use.
type Store struct {
	// Dir is empty if the user has no home directory to save to.
	Dir string
	// Keep is how long a repair's file is kept after its last write. MaxBytes limits the total size of the files; none is
	// removed early to make room.
	Keep     time.Duration
	MaxBytes int64

	mu   sync.Mutex
	used int64
}

// Prune removes the repairs that are older than Keep.
func (s *Store) Prune() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.prune()
}

// Room returns how many more bytes may be saved.
func (s *Store) Room() (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.prune(); err != nil {
		return 0, unsaved(err)
	}
	return max(0, s.MaxBytes-s.used), nil
}

// prune implements Prune. It also recounts the used bytes, because operators and other commands change the directory too.
func (s *Store) prune() error {
	ids, err := IDs(s.Dir)
	if err != nil {
		return err
	}
	s.used = 0
	for _, id := range ids {
		info, err := os.Stat(pathOf(s.Dir, id))
		switch {
		case err != nil:
		case time.Since(info.ModTime()) > s.Keep:
			err = os.Remove(pathOf(s.Dir, id))
		default:
			s.used += info.Size()
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// reserve reserves space for appending to a file, or for a new file if isNew is set.
func (s *Store) reserve(more int64, isNew bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isNew || s.used+more > s.MaxBytes {
		if err := s.prune(); err != nil {
			return unsaved(err)
		}
	}
	if s.used+more > s.MaxBytes {
		return codes.New("repairs_full").
			Errorf("no rows are repaired, because their old versions cannot be saved: directory %s has reached "+
				"repairs.max_bytes (%d bytes used, %d more needed, limit %d)", s.Dir, s.used, more, s.MaxBytes)
	}
	s.used += more
	return nil
}

var errNoDirectory = errors.New("a command saves old rows below the home directory, but this operating system user has none")

func unsaved(err error) error {
	hint := "check that this user can write to that directory, and that its disk is not full"
	if errors.Is(err, errNoDirectory) {
		hint = "set XDG_STATE_HOME to a directory that this user can write to"
	}
	return codes.New("repair_not_saved").Remedy(hint).
		Errorf("no rows are repaired, because their old versions cannot be saved: %w", err)
}

func pathOf(dir, id string) string { return filepath.Join(dir, id+suffix) }

// Writer saves the versions of one repair. It holds no file open, and is safe for concurrent use.
type Writer struct {
	store *Store

	mu    sync.Mutex
	about topology.Repair
	size  int64
}

// Writer returns a Writer for a new repair. The repair gets its ID, time and directory when the first version is saved.
func (s *Store) Writer(about topology.Repair) *Writer { return &Writer{store: s, about: about} }

// Saved describes what is on disk; nil if nothing is.
func (w *Writer) Saved() *topology.Repair {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.size == 0 {
		return nil
	}
	return new(w.about)
}

// Save appends the versions, and returns once they are on disk.
func (w *Writer) Save(versions []gate.Saved) error {
	if len(versions) == 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var data bytes.Buffer
	if w.size == 0 {
		if err := w.begin(&data); err != nil {
			return unsaved(err)
		}
	}
	if err := encode(&data, versions); err != nil {
		return unsaved(err)
	}
	if err := w.store.reserve(int64(data.Len()), w.size == 0); err != nil {
		return err
	}
	if err := w.write(data.Bytes()); err != nil {
		return unsaved(err)
	}
	w.size += int64(data.Len())
	w.about.Versions += int64(len(versions))
	return nil
}

// begin gives the repair an ID that sorts by time, and encodes its header.
func (w *Writer) begin(data *bytes.Buffer) (err error) {
	if w.store.Dir == "" {
		return errNoDirectory
	}
	w.about.At, w.about.Directory = time.Now().UTC(), w.store.Dir
	w.about.ID = w.about.At.Format("20060102-150405-") + strings.ToLower(rand.Text()[:6])
	w.about.Host, err = os.Hostname()
	if err != nil {
		return err
	}
	return json.NewEncoder(data).Encode(header{format, w.about})
}

// write appends to the file. After a failure it truncates the partial data, so that later batches can still be read.
func (w *Writer) write(data []byte) error {
	path := pathOf(w.store.Dir, w.about.ID)
	if w.size == 0 {
		return create(path, data)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err := flush(f, data, w.size); err != nil {
		return errors.Join(err, os.Truncate(path, w.size))
	}
	return nil
}

func create(path string, data []byte) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(flush(f, data, 0), atomicfile.SyncDir(filepath.Dir(path))); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// flush writes, syncs and closes.
func flush(f *os.File, data []byte, at int64) error {
	_, err := f.WriteAt(data, at)
	return errors.Join(err, f.Sync(), f.Close())
}
