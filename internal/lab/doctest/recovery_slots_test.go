package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestRowsAreShownByTests: each row of the table of recovery slots names tests that there
// are, and tests that make test-spock runs.
func TestRowsAreShownByTests(t *testing.T) {
	_, onSpock, _ := strings.Cut(readPage(t, "Makefile"), "\nSPOCK_TESTS")
	onSpock, _, _ = strings.Cut(onSpock, "\n.PHONY")
	rows := 0
	for _, line := range strings.Split(readPage(t, "docs/internals/recovery-slots.md"), "\n") {
		cells := strings.Split(strings.Trim(line, "| "), "|")
		if !strings.HasPrefix(line, "|") || len(cells) != 4 || strings.HasPrefix(line, "|---") || strings.Contains(line, "shown by") {
			continue
		}
		rows++
		if strings.TrimSpace(cells[3]) == "the same" {
			cells[3] = cells[2]
		}
		for i, cell := range cells[2:] {
			named := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(cell, -1)
			if len(named) == 0 {
				t.Errorf("no test shows: %s", cells[0])
			}
			for _, m := range named {
				if !shown(t, m[1]) {
					t.Errorf("there is no %s, which is to show: %s", m[1], cells[0])
				}
				_, test, _ := strings.Cut(m[1], ".")
				if i == 1 && !strings.Contains(onSpock, test) && !strings.Contains(test, "Spock") && test != "TestEngine" {
					t.Errorf("make test-spock does not run %s, which is to show: %s", m[1], cells[0])
				}
			}
		}
	}
	if rows < 20 {
		t.Errorf("the table has %d rows", rows)
	}
}

// shown finds a script, or a test of a package.
func shown(t *testing.T, name string) bool {
	t.Helper()
	if strings.HasSuffix(name, ".txtar") {
		_, err := os.Stat(filepath.Join(root, name))
		return err == nil
	}
	dir, test, ok := strings.Cut(name, ".Test")
	if !ok {
		return false
	}
	files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		raw, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(raw), "\nfunc Test"+test+"(") {
			return true
		}
	}
	return false
}
