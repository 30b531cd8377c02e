package localpg

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// superuser is the role that initdb makes and that every DSN names.
const superuser = "postgres"

// initdbArgs make a cluster that sorts and compares by bytes wherever it runs, so that
// tests do not depend on the machine's locale.
func initdbArgs(major int) []string {
	args := []string{"--no-sync", "--no-instructions", "--auth=trust", "--username=" + superuser, "--encoding=UTF8", "--locale=C"}
	if major >= 17 {
		args = append(args, "--locale-provider=builtin", "--builtin-locale=C.UTF-8")
	}
	return args
}

// template returns a data directory as initdb leaves it; it is made once for a
// version and never started. inst must be runnable.
func (c *cache) template(ctx context.Context, inst Installation) (string, error) {
	args := initdbArgs(inst.Major)
	identity, err := sourceIdentity(inst)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("template-%s-%s-u%d", inst.Version, shortHash(append(args, identity, "slim")...), c.acc.uid)
	dir, err := c.entry(ctx, name, func(dir string) error {
		data := filepath.Join(dir, "data")
		if err := os.Mkdir(data, 0o700); err != nil {
			return err
		}
		if err := c.acc.own(data); err != nil {
			return err
		}
		if err := c.runOn(ctx, data, inst.program("initdb"), args...); err != nil {
			return err
		}
		return errors.Join(removeMaps(data), hollowWAL(data))
	})
	if err != nil {
		return "", fmt.Errorf("make a template of PostgreSQL %s: %w", inst.Version, err)
	}
	return filepath.Join(dir, "data"), nil
}

// removeMaps removes the catalogs' free space and visibility maps. They are a quarter of the files that each server has to
// copy, and PostgreSQL makes them again when it wants them.
func removeMaps(data string) error {
	for _, fork := range []string{"*_fsm", "*_vm"} {
		files, err := filepath.Glob(filepath.Join(data, "base", "*", fork))
		if err != nil {
			return err
		}
		for _, file := range files {
			if err := os.Remove(file); err != nil {
				return err
			}
		}
	}
	return nil
}

// hollowWAL makes a hole of what initdb has logged before its last checkpoint, a quarter of the bytes to copy. The first
// page stays, because it identifies the file.
func hollowWAL(data string) error {
	const page = 8192
	path := filepath.Join(data, "pg_wal", "000000010000000000000001")
	wal, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	end := len(bytes.TrimRight(wal, "\x00"))
	kept := (end/page - 1) * page // the checkpoint may begin on the page before the last
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, headErr := f.Write(wal[:page])
	_, tailErr := f.WriteAt(wal[kept:end], int64(kept))
	return errors.Join(headErr, tailErr, f.Truncate(int64(len(wal))), f.Close())
}

// runOn runs a program of PostgreSQL on a data directory, as its owner.
func (c *cache) runOn(ctx context.Context, data, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, append(args, "-D", data)...)
	cmd.Dir = data
	cmd.Env = childEnv()
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: c.acc.credential(), Setpgid: true}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", filepath.Base(program), err, bytes.TrimSpace(out))
	}
	return nil
}

// childEnv returns the whole environment of our child processes: no PG* variable of the
// caller reaches a server.
func childEnv() []string {
	return []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
}

// cloneCluster copies a data directory of a server that is not running; the copy has the
// same owners. A program copies the thousand files in a fraction of the time that this one
// would need, above all with the race detector.
func cloneCluster(from, to string) error {
	if _, err := os.Stat(to); err == nil {
		return fmt.Errorf("copy a cluster to %s: %w", to, os.ErrExist)
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	cp := exec.Command("cp", "-a", from, to) //nolint:noctx // ends by itself, within a second
	// Or glibc would map a new buffer for each file, which takes a third of the time.
	cp.Env = append(childEnv(), "MALLOC_TOP_PAD_=4000000", "MALLOC_MMAP_THRESHOLD_=4000000")
	out, err := cp.CombinedOutput()
	if err == nil {
		err = os.Remove(filepath.Join(to, pidFileName)) // of a frozen server
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return errors.Join(fmt.Errorf("copy a cluster: %w: %s", err, bytes.TrimSpace(out)), os.RemoveAll(to))
	}
	return nil
}
