package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// manualOf returns the files that are packaged with a README. The file named untracked exists, but git does not know it.
func manualOf(readme string) ([]string, error) {
	from := fstest.MapFS{}
	for name, text := range map[string]string{
		"README.md": readme, "docs/a.md": "[back](../README.md) ![](p.png)", "docs/p.png": "](no link)", "docs/broken.md": "[x](gone.md)",
		"s/a.json": "", "s/a.go": "", "s/testdata/b.json": "", "code/a.go": "", "untracked": "",
	} {
		from[name] = &fstest.MapFile{Data: []byte(text)}
	}
	tracked := slices.DeleteFunc(slices.Collect(maps.Keys(from)), func(name string) bool { return name == "untracked" })
	m := manual{from: from, tracked: tracked, files: map[string][]byte{}}
	err := m.add("README.md")
	return slices.Sorted(maps.Keys(m.files)), err
}

func TestLinkedFilesArePackaged(t *testing.T) {
	for readme, want := range map[string]string{
		"[x](https://example.org/a.md) [y](#here) [z](mailto:a@example.org)": "",
		"[x](docs/a.md#part)":           "docs/a.md docs/p.png",
		"[x]: docs/a.md":                "docs/a.md docs/p.png",
		`![x](docs/p.png "title")`:      "docs/p.png",
		`<img alt="" src="docs/p.png">`: "docs/p.png",
		"[x](s/)":                       "s/a.json",
		"[x](s/a.go) [y](s/testdata)":   "s/a.go s/testdata/b.json",
	} {
		got, err := manualOf(readme)
		if err != nil || strings.Join(got[1:], " ") != want {
			t.Errorf("%s: %q, %v; want %s", readme, got, err, want)
		}
	}
}

func TestLinkThatWouldNotResolveFails(t *testing.T) {
	for target, want := range map[string]string{
		"docs/broken.md": "links of docs/broken.md: the repository has no docs/gone.md",
		"untracked":      "no untracked",
		"../outside.md":  "no ../outside.md",
		"/docs/a.md":     "no /docs/a.md",
		"code":           "no code",
	} {
		if _, err := manualOf("[x](" + target + ")"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", target, err, want)
		}
	}
}

// A link that would break the release fails here first.
func TestManualOfThisCheckout(t *testing.T) {
	into := t.TempDir()
	if err := run("../../..", into); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"README.md", "CONTRIBUTING.md", "docs/openapi.yaml", "events/schema/event.json", "deploy/grafana/healer.json"} {
		if _, err := os.Stat(filepath.Join(into, file)); err != nil {
			t.Error(err)
		}
	}
}
