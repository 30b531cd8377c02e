package disk_test

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"healer/internal/agent/disk"
)

func TestFreeForWALIsThatOfTheSameServer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if _, err := disk.FreeForWAL(dir, 7); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a server: %v", err)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "global"), 0o700), os.Mkdir(filepath.Join(dir, "pg_wal"), 0o700),
		os.WriteFile(filepath.Join(dir, "global", "pg_control"), binary.NativeEndian.AppendUint64(nil, 7), 0o600)); err != nil {
		t.Fatal(err)
	}
	if free, err := disk.FreeForWAL(dir, 7); err != nil || free <= 0 {
		t.Errorf("of the server: %d, %v", free, err)
	}
	if _, err := disk.FreeForWAL(dir, 8); err == nil {
		t.Error("another server's disk counts")
	}
	if err := os.WriteFile(filepath.Join(dir, "standby.signal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := disk.FreeForWAL(dir, 7); err == nil {
		t.Error("a standby's disk counts")
	}
}
