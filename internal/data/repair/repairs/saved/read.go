package saved

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// IDs returns the IDs of the repairs in a directory, oldest first; none if the directory does not exist.
func IDs(dir string) (ids []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if id, ok := strings.CutSuffix(e.Name(), suffix); ok {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// List describes the latest repairs in a directory, newest first. On error it still returns those that could be read.
func List(dir string, most int) ([]topology.Repair, error) {
	ids, err := IDs(dir)
	out := []topology.Repair{}
	for _, id := range slices.Backward(ids[max(0, len(ids)-most):]) {
		f, failed := Open(dir, id)
		if failed == nil {
			out = append(out, f.Repair)
		} else if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return out, err
}

// Having returns the IDs of the wanted repairs in a directory that have saved a row for the given reason, newest first. On
// error it still returns those that could be read.
func Having(dir, reason string, wanted func(topology.Repair) bool) (out []string, err error) {
	ids, err := IDs(dir)
	for _, id := range slices.Backward(ids) {
		f, failed := Open(dir, id)
		if failed == nil && wanted(f.Repair) {
			failed = f.find(reason)
		}
		if errors.Is(failed, errFound) {
			out = append(out, id)
		} else if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return out, err
}

var errFound = errors.New("not a failure: the search of the saved rows has found a match, and ends early")

// find returns errFound at the first row with that reason.
func (f *File) find(reason string) error {
	for table := range f.Tables {
		if err := f.Each(table, func(s gate.Saved) error {
			if s.Reason == reason {
				return errFound
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// File is a repair as it was when it was opened. It holds no file open.
type File struct {
	topology.Repair
	// Tables has the number of versions of each table.
	Tables map[topology.TableName]int64

	path  string
	size  int64
	bytes map[topology.TableName]int64
}

// Open reads the summary of a repair, without its rows. The error is fs.ErrNotExist if there is no such repair, or if the
// process crashed before the first version was saved.
func Open(dir, id string) (*File, error) {
	if dir == "" || strings.ContainsAny(id, `/\`) {
		return nil, fs.ErrNotExist
	}
	info, err := os.Stat(pathOf(dir, id))
	if err != nil {
		return nil, err
	}
	f := &File{path: pathOf(dir, id), size: info.Size(), Tables: map[topology.TableName]int64{}, bytes: map[topology.TableName]int64{}}
	var versions int64
	f.Repair, err = f.walk(func(b batch, _ body) error {
		f.Tables[b.table()] += b.Versions
		f.bytes[b.table()] += b.Bytes
		versions += b.Versions
		return nil
	})
	if err == nil && versions == 0 {
		err = fs.ErrNotExist
	}
	f.Versions, f.Directory = versions, dir
	return f, err
}

// Each calls each with the versions of a table, in the order in which they were saved.
func (f *File) Each(table topology.TableName, each func(gate.Saved) error) error {
	_, err := f.walk(func(b batch, read body) error {
		if b.table() != table {
			return nil
		}
		data, err := read()
		if err != nil {
			return err
		}
		return b.decode(data, each)
	})
	return err
}

// body reads and checks the versions of a batch.
type body func() ([]byte, error)

// walk visits the batches. It skips a last batch that a crash has left incomplete, because the rows of that batch were never
// changed.
func (f *File) walk(visit func(batch, body) error) (topology.Repair, error) {
	file, err := os.Open(f.path)
	if err != nil {
		return topology.Repair{}, err
	}
	defer func() { _ = file.Close() }() // it was only read
	var h header
	at, err := f.line(file, 0, &h)
	if err == nil && h.Format != format {
		err = fmt.Errorf("file %s has format version %d, but this Healer reads only version %d: read it with the version of Healer that wrote it", f.path, h.Format, format)
	}
	for err == nil {
		at, err = f.next(file, at, visit)
	}
	if errors.Is(err, errEnd) {
		err = nil
	}
	return h.Repair, err
}

var errEnd = errors.New("not a failure: Healer has read to the end of a file in which it saved rows before repairing them")

// next visits the batch at an offset, and returns the offset of the following batch.
func (f *File) next(file *os.File, at int64, visit func(batch, body) error) (int64, error) {
	var b batch
	at, err := f.line(file, at, &b)
	switch {
	case err != nil:
		return 0, err
	case b.Bytes <= 0:
		return 0, f.damaged(at)
	case b.Bytes > f.size-at:
		return 0, errEnd
	}
	return at + b.Bytes, visit(b, func() ([]byte, error) {
		data := make([]byte, b.Bytes)
		_, err := file.ReadAt(data, at)
		switch {
		case err != nil || crc32.ChecksumIEEE(data) == b.CRC:
			return data, err
		case at+b.Bytes == f.size && slices.Contains(data, 0): // the file grew, and not all blocks were written
			return nil, errEnd
		}
		return nil, f.damaged(at)
	})
}

// line decodes the line at an offset, and returns the offset of the next line.
func (f *File) line(file *os.File, at int64, into any) (int64, error) {
	line, err := bufio.NewReader(io.NewSectionReader(file, at, f.size-at)).ReadBytes('\n')
	switch {
	case errors.Is(err, io.EOF):
		return 0, errEnd
	case err != nil:
		return 0, err
	case json.Unmarshal(line, into) != nil:
		return 0, f.damaged(at)
	}
	return at + int64(len(line)), nil
}

func (f *File) damaged(at int64) error {
	return codes.New("repair_damaged").Errorf("%s is damaged after byte %d, "+
		"so the rows that Healer saved in the rest of that file cannot be read", f.path, at)
}
