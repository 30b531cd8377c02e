package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func names(t *testing.T, dir string) (all []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return all
}

// oldFile makes a directory with one file.
func oldFile(t *testing.T) (dir, path string) {
	t.Helper()
	dir = t.TempDir()
	path = filepath.Join(dir, "votes")
	must(t, os.WriteFile(path, []byte("old"), 0o644))
	return dir, path
}

func TestContentIsSyncedBeforeTheRenameAndTheDirectoryAfter(t *testing.T) {
	dir, path := oldFile(t)
	var steps []string
	must(t, write(path, []byte("new"), func(f *os.File) error {
		what := "directory"
		if f.Name() != dir {
			what = read(t, f.Name()) + " content"
		}
		steps = append(steps, what+" while the file is "+read(t, path))
		return nil
	}))
	if want := []string{"new content while the file is old", "directory while the file is new"}; !slices.Equal(steps, want) {
		t.Errorf("synced %q, want %q", steps, want)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode: %v, %v", info, err)
	}
}

func TestSyncFails(t *testing.T) {
	for name, c := range map[string]struct {
		ofDir     bool
		err, want error
		content   string
	}{
		"of the content":              {false, syscall.ENOSPC, syscall.ENOSPC, "old"},
		"of the directory":            {true, syscall.EIO, syscall.EIO, "new"},
		"where directories have none": {true, syscall.EINVAL, nil, "new"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, path := oldFile(t)
			err := write(path, []byte("new"), func(f *os.File) error {
				if (f.Name() == dir) == c.ofDir {
					return c.err
				}
				return nil
			})
			if !errors.Is(err, c.want) || read(t, path) != c.content || len(names(t, dir)) != 1 {
				t.Errorf("error %v, content %q, files %q", err, read(t, path), names(t, dir))
			}
		})
	}
}

func TestWriteRefuses(t *testing.T) {
	dir := t.TempDir()
	if err := Write(filepath.Join(dir, "missing", "votes"), nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a directory: %v", err)
	}
	must(t, os.Mkdir(filepath.Join(dir, "votes"), 0o700))
	if err := Write(filepath.Join(dir, "votes"), nil); err == nil || len(names(t, dir)) != 1 {
		t.Errorf("over a directory: %v, files %q", err, names(t, dir))
	}
}

func TestWritersAtOnceLeaveOneWholeContent(t *testing.T) {
	dir, path := oldFile(t)
	const size = 1 << 16
	var writers sync.WaitGroup
	for _, letter := range []string{"a", "b", "c", "d"} {
		writers.Go(func() {
			err := Write(path, []byte(strings.Repeat(letter, size)))
			got, readErr := os.ReadFile(path)
			err = errors.Join(err, readErr)
			if err != nil || len(got) != size || strings.Count(string(got), string(got[:1])) != size {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}
	writers.Wait()
	if left := names(t, dir); len(left) != 1 {
		t.Errorf("files %q", left)
	}
}

func TestLeftoversOfKilledWritersGo(t *testing.T) {
	dir, path := oldFile(t)
	for name, age := range map[string]time.Duration{".votes.tmp-1": 2 * abandoned, ".votes.tmp-2": 0, "other": 2 * abandoned} {
		must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		must(t, os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Now().Add(-age)))
	}
	must(t, Write(path, nil))
	if got, want := names(t, dir), []string{".votes.tmp-2", "other", "votes"}; !slices.Equal(got, want) {
		t.Errorf("files %q, want %q", got, want)
	}
}

func TestMkdirAllSyncsTheParentOfEachNewDirectory(t *testing.T) {
	dir, file := oldFile(t)
	var synced []string
	for range 2 {
		must(t, mkdirAll(filepath.Join(dir, "a", "b"), func(f *os.File) error {
			synced = append(synced, f.Name())
			return nil
		}))
	}
	if want := []string{dir, filepath.Join(dir, "a")}; !slices.Equal(synced, want) {
		t.Errorf("synced %q, want %q", synced, want)
	}
	if err := MkdirAll(file); err == nil {
		t.Error("a file passed for a directory")
	}
}
