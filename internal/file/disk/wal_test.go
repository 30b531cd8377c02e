package disk_test

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"healer/internal/file/disk"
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
	if free, err := disk.FreeForWAL(dir, 7); err != nil || free.Free <= 0 || free.Total < free.Free {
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

func TestFilling(t *testing.T) {
	for name, c := range map[string]struct {
		free, total, retained, maxWAL int64
		want                          bool
	}{
		"a large disk with room":         {50_000, 1_000_000, 300, 1000, false},
		"slots have taken half the room": {50_000, 1_000_000, 50_001, 1000, true},
		"something else has filled it":   {2999, 1_000_000, 0, 1000, true},
		"a small disk with room":         {200, 300, 16, 1000, false},
		"a small disk that is filling":   {74, 300, 16, 1000, true},
	} {
		if got := (disk.Space{Free: c.free, Total: c.total}).Filling(c.retained, c.maxWAL); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
