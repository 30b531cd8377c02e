package doctest

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// root is the top of the repository. The tests name files by their paths from there.
const root = "../../.."

// pages returns the files that match the patterns, each of which must match one.
func pages(t *testing.T, patterns ...string) []string {
	t.Helper()
	var all []string
	for _, pattern := range patterns {
		files, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}
		all = append(all, files...)
	}
	return all
}

func readPage(t *testing.T, file string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}
