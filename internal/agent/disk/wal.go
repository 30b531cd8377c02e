package disk

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// FreeForWAL returns how many bytes a server can still write to the pg_wal of its data directory. It fails unless that
// directory on this host is the one of the primary with this system identifier: another server may have the same path.
func FreeForWAL(dataDir string, systemID uint64) (int64, error) {
	found, err := systemOf(dataDir)
	if err != nil {
		return 0, err
	}
	if _, err := os.Stat(filepath.Join(dataDir, "standby.signal")); err == nil || found != systemID {
		return 0, fmt.Errorf("%s on the agent's host belongs to another server", dataDir)
	}
	var fs syscall.Statfs_t
	wal := filepath.Join(dataDir, "pg_wal")
	if err := syscall.Statfs(wal, &fs); err != nil {
		return 0, &os.PathError{Op: "statfs", Path: wal, Err: err}
	}
	return int64(fs.Bavail * uint64(fs.Bsize)), nil //nolint:gosec // no disk has 8 EiB
}

// systemOf reads the system identifier, with which the control file begins.
func systemOf(dataDir string) (id uint64, _ error) {
	f, err := os.Open(filepath.Join(dataDir, "global", "pg_control"))
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // it was only read
	err = binary.Read(f, binary.NativeEndian, &id)
	return id, err
}
