package atomicfile

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

func TestErrorsNameTheFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for step, path := range map[string]string{"create": filepath.Join(dir, "missing", "file"), "rename": dir} {
		err := Write(path, nil)
		got, ok := errors.AsType[*fs.PathError](err)
		if !ok || got.Path != path || strings.Contains(err.Error(), ".tmp-") {
			t.Errorf("%s: got %v, want a PathError for %s", step, err, path)
		}
	}
}
