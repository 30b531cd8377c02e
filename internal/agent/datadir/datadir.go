// Package datadir opens an agent's data directory, and reads and writes the JSON files in it.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"healer/internal/codes"
	"healer/internal/file/atomicfile"
)

// Dir is an agent's data directory. It holds agent.json, a lock file that keeps a second agent out, and the files of
// the event bus, the journal and the memory.
type Dir struct {
	Path string
	lock *os.File
}

// owner is the content of agent.json, which ties a directory to one agent.
type owner struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
}

// Open creates or reuses an agent's data directory. It fails if the directory belongs to another agent or is in use.
func Open(path, cluster, node string) (*Dir, error) {
	if err := atomicfile.MkdirAll(path); err != nil {
		return nil, codes.New("data_dir").Remedy("set --data-dir to a directory that this user can write to").Wrap(err)
	}
	if err := keepPrivate(path); err != nil {
		return nil, codes.New("data_dir").
			Remedyf("set --data-dir to a directory that this user owns, and run: chmod 0700 %s", path).
			Wrap(err)
	}
	lock, err := os.OpenFile(filepath.Join(path, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, codes.New("data_dir").Remedy("set --data-dir to a directory that this user can write to").Wrap(err)
	}
	// The kernel releases the lock when the process ends.
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = lock.Close()
		return nil, codes.New("data_dir_in_use").Errorf("data directory %s is in use by another agent", path)
	}
	d := &Dir{Path: path, lock: lock}
	if err := d.claim(owner{Cluster: cluster, Node: node}); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// keepPrivate makes the directory accessible only to its owner, because events, the journal and operators' orders are
// confidential.
func keepPrivate(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm()&0o077 == 0 {
		return err
	}
	return os.Chmod(path, 0o700) //nolint:gosec // G302: a directory is entered
}

// claim writes the owner into a new directory, and checks it in a used one.
func (d *Dir) claim(want owner) error {
	var got *owner
	err := ReadJSON(d.File("agent.json"), &got)
	switch {
	case err == nil && got == nil:
		return WriteJSON(d.File("agent.json"), want)
	case err != nil:
		return codes.New("data_dir").Remedy("restore agent.json or start with an empty --data-dir").Wrap(err)
	case *got != want:
		return codes.New("data_dir_foreign").Errorf("data directory %s belongs to node %s of cluster %s, "+
			"not to node %s of cluster %s", d.Path, got.Node, got.Cluster, want.Node, want.Cluster)
	default:
		return nil
	}
}

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.Path, name) }

// Sub creates and returns a subdirectory.
func (d *Dir) Sub(name string) (string, error) {
	p := d.File(name)
	if err := atomicfile.MkdirAll(p); err != nil {
		return "", codes.New("data_dir").Wrap(err)
	}
	return p, nil
}

// Close unlocks first, because a child process shares the lock between its fork and its exec.
func (d *Dir) Close() {
	_ = syscall.Flock(int(d.lock.Fd()), syscall.LOCK_UN)
	_ = d.lock.Close()
}

// ReadJSON reads a file. If there is none, into stays as it is.
func ReadJSON(path string, into any) error {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// WriteJSON replaces a file atomically and durably. A crash leaves either the old or the new content, and always the
// new content once writeJSON has returned.
func WriteJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(b, '\n'))
}
