// Package atomicfile writes files so that a crash, of the process or of the machine, leaves
// the old content or the new one, and the new one once the call has returned.
//
// That takes two syncs: of the content before it gets its name, and of the directory after.
// Without the second, a power cut may bring back a file that was replaced.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// abandoned is the age at which a temporary file has no writer any more.
const abandoned = time.Hour

// Write creates or replaces a file, for its owner alone. Its directory must exist. After an
// error the file has the old content or the new one, and the new one may not last.
//
// Every error is an *fs.PathError that names path, since the temporary file means nothing to an operator.
func Write(path string, content []byte) error {
	err := write(path, content, (*os.File).Sync)
	if err == nil {
		return nil
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return &fs.PathError{Op: "write", Path: path, Err: err}
}

func write(path string, content []byte, sync func(*os.File) error) error {
	// Hidden, so that what copies dir/* leaves it behind.
	dir, prefix := filepath.Dir(path), "."+filepath.Base(path)+".tmp-"
	sweep(dir, prefix)
	tmp, err := os.CreateTemp(dir, prefix+"*")
	if err != nil {
		return err
	}
	_, err = tmp.Write(content)
	if err == nil {
		err = sync(tmp)
	}
	err = errors.Join(err, tmp.Close())
	if err == nil {
		err = os.Rename(tmp.Name(), path)
	}
	if err != nil {
		_ = os.Remove(tmp.Name())
		return err
	}
	return syncDir(dir, sync)
}

// sweep removes what writers left when they were killed. What it cannot remove only takes room.
func sweep(dir, prefix string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > abandoned {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// MkdirAll is os.MkdirAll, for the owner alone, that survives a crash.
func MkdirAll(dir string) error { return mkdirAll(filepath.Clean(dir), (*os.File).Sync) }

func mkdirAll(dir string, sync func(*os.File) error) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return os.MkdirAll(dir, 0o700) // it says what is wrong, if anything is
	}
	if err := mkdirAll(parent, sync); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return syncDir(parent, sync)
}

// SyncDir makes the names in a directory durable, for files that are appended to instead of replaced.
func SyncDir(dir string) error { return syncDir(dir, (*os.File).Sync) }

func syncDir(dir string, sync func(*os.File) error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	// Some shared file systems cannot sync a directory; PostgreSQL puts up with that too.
	err = sync(d)
	if errors.Is(err, syscall.EINVAL) {
		err = nil
	}
	return errors.Join(err, d.Close())
}
