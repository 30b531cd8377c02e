package store

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
)

// position is where a record begins: after so many bytes of a frame's records.
type position struct {
	place
	skip int
}

// cursor reads the records of a store in order. It has one segment in memory.
type cursor struct {
	dir string
	position
	data, records []byte
}

// oldestSegment returns the first of the segments that reach to the newest without a hole. A power cut can undo some of a Trim.
func oldestSegment(dir string) (int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	oldest := -1
	for _, e := range slices.Backward(entries) {
		if n, err := strconv.Atoi(e.Name()); err == nil && (oldest < 0 || n == oldest-1) {
			oldest = n
		}
	}
	if oldest < 0 {
		return 0, damaged("directory %s has no segment file", dir)
	}
	return oldest, nil
}

// seek goes to a position at which there has to be a frame.
func (c *cursor) seek(to position) (err error) {
	if c.records != nil && to.place == c.place {
		c.skip = to.skip
		return nil
	}
	path := segmentPath(c.dir, to.segment)
	if c.data == nil || to.segment != c.segment {
		c.data, err = os.ReadFile(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.position = to
	if len(c.data) < segmentSize || !c.enter(to.offset) || to.skip > len(c.records) {
		return damaged("file %s is missing, or has changed since it was written", path)
	}
	c.skip = to.skip
	return nil
}

// header returns that of the frame at an offset; nil if there is none.
func (c *cursor) header(offset int64) []byte {
	if offset+frameHeader > int64(len(c.data)) {
		return nil
	}
	h := c.data[offset : offset+frameHeader]
	if binary.LittleEndian.Uint32(h[12:]) != headerSum(c.dir, place{c.segment, offset}, h) {
		return nil
	}
	return h
}

// enter goes to the frame at an offset, if that is intact.
func (c *cursor) enter(offset int64) bool {
	h := c.header(offset)
	if h == nil {
		return false
	}
	end := offset + frameHeader + int64(binary.LittleEndian.Uint32(h))
	if end > int64(len(c.data)) || checksum(c.data[offset+frameHeader:end]) != binary.LittleEndian.Uint32(h[8:]) {
		return false
	}
	c.offset, c.skip, c.records = offset, 0, c.data[offset+frameHeader:end]
	return true
}

// next returns the next record, or io.EOF.
func (c *cursor) next() ([]byte, error) {
	for c.skip == len(c.records) {
		if following := c.offset + frameHeader + int64(len(c.records)); !c.enter(following) {
			return nil, c.endAt(following)
		}
	}
	size, n := binary.Uvarint(c.records[c.skip:])
	rest := c.records[c.skip+max(n, 0):]
	if size > uint64(len(rest)) || !wellFormed(rest[:size]) {
		return nil, damaged("%s has an unknown record at byte %d", segmentPath(c.dir, c.segment), c.offset)
	}
	record := rest[:size]
	c.skip += n + len(record)
	if record[0] == kindLast {
		return record, c.seek(position{place: place{segment: c.segment + 1}})
	}
	return record, nil
}

// endAt returns io.EOF, unless something shows that the segment had been flushed beyond that offset.
func (c *cursor) endAt(offset int64) error {
	broken := damaged("%s has a wrong checksum at byte %d", segmentPath(c.dir, c.segment), offset)
	for at := offset + 1; at+frameHeader <= int64(len(c.data)); at++ {
		if synced := int64(binary.LittleEndian.Uint32(c.data[at+4:])); synced > offset && synced <= at && c.header(at) != nil {
			return broken
		}
	}
	// A crash may have left a successor, but then that has only its first record.
	successor := cursor{dir: c.dir}
	if successor.seek(position{place: place{segment: c.segment + 1}}) == nil {
		successor.skip = len(successor.records)
		if _, err := successor.next(); !errors.Is(err, io.EOF) {
			return broken
		}
	}
	return io.EOF
}
