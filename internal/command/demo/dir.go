package demo

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"healer/internal/lab/localpg"
)

// dirPrefix is the prefix of each demo's directory.
const dirPrefix = "healer-demo-"

// makeDir creates the demo's directory, which is removed at the end, and removes those of demos
// that were killed.
func (r *run) makeDir(ctx context.Context) error {
	base, err := r.baseDir()
	if err != nil {
		return err
	}
	dir, remove, err := localpg.TempDirIn(ctx, base, dirPrefix, func(string) {})
	if err != nil {
		return err
	}
	r.dir = dir
	r.onEnd(remove)
	return nil
}

// baseDir is the parent directory. If the demo created it, it is removed at the end, unless it has
// other files.
func (r *run) baseDir() (string, error) {
	if r.opts.Dir == "" {
		return os.TempDir(), nil
	}
	base, err := filepath.Abs(r.opts.Dir)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(base); errors.Is(err, os.ErrNotExist) {
		r.onEnd(func() { _ = os.Remove(base) })
	}
	return base, os.MkdirAll(base, 0o755)
}
