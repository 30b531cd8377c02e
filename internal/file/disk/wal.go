package disk

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// FreeForWAL returns the space for pg_wal in a server's data directory. It fails unless the directory on this
// host belongs to a primary with the given system identifier, because a different server may use the same path.
func FreeForWAL(dataDir string, systemID uint64) (Space, error) {
	found, err := systemOf(dataDir)
	if err != nil {
		return Space{}, err
	}
	if _, err := os.Stat(filepath.Join(dataDir, "standby.signal")); err == nil || found != systemID {
		return Space{}, fmt.Errorf("directory %s on the agent's host is not this node's data directory: it belongs to a standby or to a different PostgreSQL server", dataDir)
	}
	return spaceOf(filepath.Join(dataDir, "pg_wal"))
}

// Free returns how many bytes are free on the file system of a directory.
func Free(dir string) (int64, error) {
	s, err := spaceOf(dir)
	return s.Free, err
}

func spaceOf(dir string) (Space, error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return Space{}, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return Space{Free: int64(fs.Bavail * uint64(fs.Bsize)), Total: int64(fs.Blocks * uint64(fs.Bsize))}, nil //nolint:gosec // no disk has 8 EiB
}

// systemOf reads the system identifier from the start of pg_control.
func systemOf(dataDir string) (id uint64, _ error) {
	f, err := os.Open(filepath.Join(dataDir, "global", "pg_control"))
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // it was only read
	err = binary.Read(f, binary.NativeEndian, &id)
	return id, err
}
