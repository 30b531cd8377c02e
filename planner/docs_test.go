package planner_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/carry/replay"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// TestReasonsAreDocumented: the tables under "When Healer refuses" list every reason of a refusal,
// those under "When a recovery stops" every code at which the data path stops one, and nothing
// else.
func TestReasonsAreDocumented(t *testing.T) {
	t.Parallel()
	read := func(path string) string {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(raw)
	}
	_, rest, _ := strings.Cut(read("../docs/troubleshooting.md"), "\n## When Healer refuses\n")
	refuses, rest, _ := strings.Cut(rest, "\n## When a recovery leaves a node out\n")
	leaves, rest, _ := strings.Cut(rest, "\n## When a recovery stops\n")
	stops, _, _ := strings.Cut(rest, "\n## ")

	want := []string{topology.BarRebuild, topology.BarReadmit}
	for _, m := range regexp.MustCompile(`(?m)^\t\w+ +Reason = "(\w+)"$`).FindAllStringSubmatch(read("reason.go"), -1) {
		want = append(want, m[1])
	}
	compareRows(t, "When Healer refuses", refuses, want)

	compareRows(t, "When a recovery leaves a node out", leaves, []string{
		string(planner.LinkMissing), string(planner.NodeUnreachable), string(planner.InRecovery),
		string(planner.NotAsked), string(planner.NotCompared), string(planner.Unaccounted),
	})

	codes := []string{replay.MissingTransactions, replay.MigrationUnclear, replay.MigrationUnfinished, bykey.RowsUndecided, engine.CodeHalted, rowsync.CodeCopying, integrity.IndexCorrupt, "integrity_at_risk"} // constants
	dirs := []string{"../postgres"}
	for _, part := range strings.Fields("gap linkheal recovery rejoin relay step wait") {
		dirs = append(dirs, "../internal/workflow/"+part)
	}
	for _, part := range strings.Fields(`carry/apply carry/replay compare/conflict compare/evidence compare/rowsync/bykey keyset repair/gate
		server/db server/schema server/wal unique/duplicate unique/unblock`) {
		dirs = append(dirs, "../internal/data/"+part)
	}
	for _, dir := range dirs {
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			if !strings.HasSuffix(f.Name(), ".go") || strings.HasSuffix(f.Name(), "_test.go") {
				continue
			}
			for _, m := range regexp.MustCompile(`(?:Code: +|stop\((?:\w+\.\w+, )?)"(\w+)"`).FindAllStringSubmatch(read(dir+"/"+f.Name()), -1) {
				codes = append(codes, m[1])
			}
		}
	}
	// Codes that any server may answer, and those that are also reasons of refusals.
	codes = slices.DeleteFunc(codes, func(c string) bool {
		return slices.Contains([]string{"network", "client", "node_unreachable", "identity_changed", "slot_missing"}, c)
	})
	compareRows(t, "When a recovery stops", stops, codes)
}

// compareRows compares the codes in the first column of a section's tables with these.
func compareRows(t *testing.T, section, text string, want []string) {
	t.Helper()
	var got []string
	for _, row := range regexp.MustCompile("(?m)^\\| (`.*?) \\|").FindAllStringSubmatch(text, -1) {
		for _, code := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(row[1], -1) {
			got = append(got, code[1])
		}
	}
	slices.Sort(want)
	want = slices.Compact(want)
	if len(want) < 6 {
		t.Errorf("%s: only %v are known", section, want)
	}
	slices.Sort(got)
	for _, code := range want {
		if !slices.Contains(got, code) {
			t.Errorf("%s: docs/troubleshooting.md lacks %s", section, code)
		}
	}
	for _, code := range got {
		if !slices.Contains(want, code) {
			t.Errorf("%s: docs/troubleshooting.md has %s, which the code does not use", section, code)
		}
	}
}
