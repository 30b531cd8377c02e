package store

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"healer/internal/file/atomicfile"
	"healer/topology"
)

const (
	// frameSize is from which size on records are written without waiting for a flush.
	frameSize = 256 << 10
	// fillStep is how far ahead a segment is filled with zeros. A flush is much quicker if it need not allocate a block.
	fillStep = 256 << 10
)

// segment is the file that a Writer appends to.
type segment struct {
	dir  string
	file *os.File
	sync func(*os.File) error
	// next is the place of the frame that is being collected in frame. synced and filled are offsets too.
	next           place
	frame          []byte
	synced, filled int64
}

// createSegment returns once the segment would survive a power cut. after is the end of the last commit before it.
func createSegment(dir string, number int, after topology.LSN, sync func(*os.File) error) (*segment, error) {
	file, err := os.OpenFile(segmentPath(dir, number), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	s := &segment{dir: dir, file: file, sync: sync, next: place{segment: number}, frame: make([]byte, frameHeader)}
	s.add(kindFirst, binary.BigEndian.AppendUint64(nil, uint64(after)))
	if err := errors.Join(file.Truncate(segmentSize), s.flush(), atomicfile.SyncDir(dir)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return s, nil
}

func (s *segment) add(kind byte, body []byte) {
	s.frame = binary.AppendUvarint(s.frame, uint64(len(body))+1)
	s.frame = append(append(s.frame, kind), body...)
}

func (s *segment) size() int64 { return s.next.offset + int64(len(s.frame)) }

// write ends the frame.
func (s *segment) write() error {
	if end := s.size(); end > s.filled && len(s.frame) < frameSize {
		s.filled = max(end, min(end+fillStep, segmentSize))
		if _, err := s.file.WriteAt(make([]byte, s.filled-end), end); err != nil {
			return err
		}
	}
	records := s.frame[frameHeader:]
	binary.LittleEndian.PutUint32(s.frame, uint32(len(records))) //nolint:gosec // a message has at most 1 GB
	binary.LittleEndian.PutUint32(s.frame[4:], uint32(s.synced)) //nolint:gosec // only one frame goes beyond segmentSize
	binary.LittleEndian.PutUint32(s.frame[8:], checksum(records))
	binary.LittleEndian.PutUint32(s.frame[12:], headerSum(s.dir, s.next, s.frame))
	_, err := s.file.WriteAt(s.frame, s.next.offset)
	s.next.offset, s.frame = s.size(), s.frame[:frameHeader]
	return err
}

// flush makes all records durable. The empty frame that it writes afterwards says so, in case no other follows.
func (s *segment) flush() error {
	if err := s.write(); err != nil {
		return err
	}
	if err := s.sync(s.file); err != nil {
		return err
	}
	s.synced = s.next.offset
	return s.write()
}

// Size returns how many bytes the stores in a directory may take. It leaves out what it cannot read.
func Size(parent string) (bytes int64) {
	_ = filepath.WalkDir(parent, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			if info, err := e.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}
