package figures

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/bench/bench"
)

const root = "../../.."

// measured matches a measured table: its first mark, its text, and the next mark, which ends it.
var measured = regexp.MustCompile(`(?P<begin>` + firstMark + `\n)(?P<table>(?s:.*?))(?P<end><!-- .+ -->)`)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func text(path ...string) string { return string(must(os.ReadFile(filepath.Join(path...)))) }

func put(t *testing.T, file, content string) {
	t.Helper()
	if err := bench.Write(file, []byte(content)); err != nil {
		t.Fatal(err)
	}
}

// The tables are emptied, so that only what a file gives can come back.
func TestTablesAreThoseOfTheFiles(t *testing.T) {
	t.Parallel()
	made := t.TempDir()
	for _, file := range must(filepath.Glob(root + "/bench/out/*.json*")) {
		put(t, filepath.Join(made, must(filepath.Rel(root, file))), text(file))
	}
	published := must(pages(root))
	for _, page := range published {
		put(t, filepath.Join(made, must(filepath.Rel(root, page))), measured.ReplaceAllString(text(page), "${begin}${end}"))
	}
	if err := Rewrite(made); err != nil {
		t.Errorf("tables have no file behind them:\n%s", strings.ReplaceAll(err.Error(), made+"/", ""))
	}
	for _, file := range published {
		name := must(filepath.Rel(root, file))
		want, err := os.ReadFile(filepath.Join(made, name))
		if err != nil {
			t.Errorf("%s is made from no file in bench/out", name)
		} else if diff := cmp.Diff(strings.Split(text(file), "\n"), strings.Split(string(want), "\n")); diff != "" {
			t.Errorf("%s (-) is not what bench/out gives (+). Keep the file of the run there, and run: go run ./internal/bench/publish\n%s", name, diff)
		}
	}
}

func TestPagesOfResultsHaveNoOtherFigures(t *testing.T) {
	t.Parallel()
	for _, page := range append(must(filepath.Glob(root+"/bench/*.md")), root+"/docs/reference/performance.md") {
		for _, figure := range unbacked(text(page)) {
			t.Errorf("%s: no file in bench/out is behind %q", must(filepath.Rel(root, page)), figure)
		}
	}
}

func TestHeadlinesAreInTheTables(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(text(root, "README.md"), "\n### Time and resources\n")
	section, _, _ = strings.Cut(section, "\n## ")
	all, tables := headlines(section), tabled(text(root, "docs/reference/performance.md"))
	if len(all) == 0 {
		t.Fatal(`README.md has no figures under "### Time and resources"`)
	}
	for _, n := range all {
		if !n.among(tables) {
			t.Errorf("README.md: %q is in no table of docs/reference/performance.md", n.text)
		}
	}
}

func TestATableWithoutResultsIsRefused(t *testing.T) {
	t.Parallel()
	for mark, want := range map[string]string{
		"bench-new":     "no bench makes this table",
		"bench-heal":    "heal.json: no such file",
		"bench-quorum":  "clients.json has no results for it",
		"bench-writers": "writers.json does not say what was measured",
		"bench-soak":    "names no commit",
		"bench-idle":    "idle.json: unexpected end",
	} {
		dir, page := t.TempDir(), "<!-- "+mark+" -->\n| 1 |\n<!-- end "+mark+" -->\n"
		put(t, dir+"/docs/reference/page.md", page)
		put(t, dir+"/bench/out/clients.json", `{"results": {"failovers": []}}`)
		put(t, dir+"/bench/out/writers.json", `{"results": {}}`)
		put(t, dir+"/bench/out/chaos.jsonl", `{"nodes": 3, "pg": 18}`)
		put(t, dir+"/bench/out/idle.json", "{")
		if err := Rewrite(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want %q", mark, err, want)
		}
		if got := text(dir, "docs/reference/page.md"); got != page {
			t.Errorf("%s: the page has become %q", mark, got)
		}
	}
}
