package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHeaders(t *testing.T) {
	for code, rejected := range map[string]bool{
		"if ok {}":                                false,
		"if err := f(); err != nil {}":            false,
		"switch a, b := f(); {}":                  false,
		"switch v := x.(type) {}":                 false,
		"for i = 0; i < n; i++ {}":                false,
		"if err = f(); err != nil {}":             true,
		"if x.n += 2; ok {}":                      true,
		"if n++; ok {}":                           true,
		"if f(); ok {}":                           true,
		"if c <- 1; ok {}":                        true,
		"if ok {} else if x = 1; ok {}":           true,
		"switch x = f(); x {}":                    true,
		"switch x = f(); v := x.(type) {}":        true,
		"go func() { if x = 1; ok {} }()":         true,
		"if f := func() { if g(); ok {} }; ok {}": true,
	} {
		dir := t.TempDir()
		source := "//go:build console\npackage p\nfunc _() {\n" + code + "\n}\n"
		if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
		err := run([]string{t.TempDir(), dir})
		said := fmt.Sprint(err)
		if (err != nil) != rejected || rejected && (!strings.Contains(said, "p_test.go:4:") || !strings.Contains(said, "only :=")) {
			t.Errorf("%s: %v", code, err)
		}
	}
}

func TestNothingToCheckIsAnError(t *testing.T) {
	for _, dirs := range [][]string{nil, {filepath.Join(t.TempDir(), "missing")}} {
		if run(dirs) == nil {
			t.Errorf("%q passes", dirs)
		}
	}
}
