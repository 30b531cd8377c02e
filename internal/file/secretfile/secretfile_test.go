package secretfile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/file/secretfile"
)

// The secret is the word in the file, whichever editor has saved it.
func TestReadWord(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ text, want, problem string }{
		"plain":            {"hunter2", "hunter2", ""},
		"a line":           {"hunter2\n", "hunter2", ""},
		"blanks behind it": {"hunter2 \t\n\n", "hunter2", ""},
		"Windows' line":    {"hunter2\r\n", "hunter2", ""},
		"with a mark":      {"\xef\xbb\xbfhunter2\r\n", "hunter2", ""},
		"UTF-16":           {"\xff\xfeh\x00u\x00n\x00t\x00e\x00r\x002\x00", "", "UTF-16"},
		"a mark alone":     {"\xef\xbb\xbf\r\n", "", "exactly one line"},
		"two lines":        {"hunter2\r\nhunter2", "", "exactly one line"},
	} {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := secretfile.ReadWord(path)
		if got != c.want || (err != nil) != (c.problem != "") {
			t.Errorf("%s: %q, %v", name, got, err)
		}
		if err != nil && (!strings.Contains(err.Error(), c.problem) || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
