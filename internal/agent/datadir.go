package agent

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"healer/internal/file/atomicfile"
	"healer/topology"
)

// dataDir is an agent's data directory. It holds agent.json, a lock file that keeps a second agent out, and the files of the
// event bus, the journal and the memory.
type dataDir struct {
	path string
	lock *os.File
}

// owner is the content of agent.json, which ties a directory to one agent.
type owner struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
}

// openDataDir creates or reuses an agent's data directory. It fails if the directory belongs to another agent or is in use.
func openDataDir(path, cluster, node string) (*dataDir, error) {
	if err := atomicfile.MkdirAll(path); err != nil {
		return nil, dirFault("data_dir", "set --data-dir to a directory that this user can write to", err)
	}
	if err := keepPrivate(path); err != nil {
		return nil, dirFault("data_dir", "set --data-dir to a directory that this user owns, and run: chmod 0700 "+path, err)
	}
	lock, err := os.OpenFile(filepath.Join(path, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, dirFault("data_dir", "set --data-dir to a directory that this user can write to", err)
	}
	// The kernel releases the lock when the process ends.
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = lock.Close()
		return nil, dirFault("data_dir_in_use",
			"stop the other agent, or give this one its own --data-dir",
			fmt.Errorf("data directory %s is in use by another agent", path))
	}
	d := &dataDir{path: path, lock: lock}
	if err := d.claim(owner{Cluster: cluster, Node: node}); err != nil {
		d.close()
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
func (d *dataDir) claim(want owner) error {
	var got owner
	err := readJSON(d.file("agent.json"), &got)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return writeJSON(d.file("agent.json"), want)
	case err != nil:
		return dirFault("data_dir", "restore agent.json or start with an empty --data-dir", err)
	case got != want:
		return dirFault("data_dir_foreign",
			"set --data-dir to this agent's own directory, or to an empty one",
			fmt.Errorf("data directory %s belongs to node %s of cluster %s, not to node %s of cluster %s",
				d.path, got.Node, got.Cluster, want.Node, want.Cluster))
	default:
		return nil
	}
}

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

// sub creates and returns a subdirectory.
func (d *dataDir) sub(name string) (string, error) {
	p := d.file(name)
	if err := atomicfile.MkdirAll(p); err != nil {
		return "", dirFault("data_dir", "make the data directory writable for this user", err)
	}
	return p, nil
}

// close unlocks first, because a child process shares the lock between its fork and its exec.
func (d *dataDir) close() {
	_ = syscall.Flock(int(d.lock.Fd()), syscall.LOCK_UN)
	_ = d.lock.Close()
}

func dirFault(code, hint string, err error) error {
	return &topology.Fault{Class: topology.Permanent, Code: code, Hint: hint, Err: err}
}

func readJSON(path string, into any) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// writeJSON replaces a file atomically and durably. A crash leaves either the old or the new content, and always the new
// content once writeJSON has returned.
func writeJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(b, '\n'))
}
