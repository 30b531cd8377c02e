package hostfiles

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"healer/internal/file/atomicfile"
)

type file struct {
	path    string
	content []byte
}

// readOr returns the content of a file or, if there is no such file, what fresh makes.
func readOr(path string, fresh func() ([]byte, error)) ([]byte, error) {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fresh()
	}
	return content, err
}

// put plans to write a file, unless it has that content already.
func (p *Plan) put(f file) (changed bool) {
	if old, err := os.ReadFile(f.path); err == nil && bytes.Equal(old, f.content) {
		return false
	}
	p.writes = append(p.writes, f)
	return true
}

// Write carries the plan out. Keys come before what is signed with them, and the operator's secrets
// before their copies, so a later run can complete an interrupted one.
func (p *Plan) Write() error {
	for _, f := range p.writes {
		if err := atomicfile.MkdirAll(filepath.Dir(f.path)); err != nil {
			return err
		}
		if err := atomicfile.Write(f.path, f.content); err != nil {
			return err
		}
	}
	return nil
}
