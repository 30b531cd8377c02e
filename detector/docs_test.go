package detector

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// conditionTable has the conditions as docs/reference/detection.md has them: what follows from most kinds of
// evidence is said once, with the kind.
func conditionTable() string {
	kinds := map[Kind]string{}
	for _, c := range []Condition{Refused, HostSilent, AuthRefused} {
		for _, m := range Conditions() {
			if m.Condition == c {
				kinds[m.Kind] = m.Leads
			}
		}
	}
	var b, found, concluded strings.Builder
	b.WriteString("| evidence | what follows |\n|---|---|\n")
	for _, k := range []Kind{Positive, Silent, Refuting} {
		fmt.Fprintf(&b, "| *%s* | %s |\n", k, kinds[k])
	}
	for _, m := range Conditions() {
		switch {
		case m.Kind == Neutral:
			fmt.Fprintf(&concluded, "| `%s` | %s | %s |\n", m.Condition, m.Text, m.Leads)
		case m.Leads == kinds[m.Kind] || strings.HasPrefix(kinds[m.Kind], m.Leads):
			fmt.Fprintf(&found, "| `%s` | %s | %s |\n", m.Condition, m.Kind, m.Text)
		default:
			fmt.Fprintf(&found, "| `%s` | %s | %s: %s |\n", m.Condition, m.Kind, m.Text, m.Leads)
		}
	}
	b.WriteString("\n| condition | evidence | a member found that |\n|---|---|---|\n" + found.String())
	b.WriteString("\n| condition | the agent concluded that | what follows |\n|---|---|---|\n" + concluded.String())
	return b.String()
}

// The documented table is this one. Run with -rewrite to bring it up to date.
func TestConditionsAreDocumented(t *testing.T) {
	const path, begin, end = "../docs/reference/detection.md", "<!-- conditions -->\n", "<!-- /conditions -->\n"
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(b), begin)
	table, tail, closed := strings.Cut(rest, end)
	if !ok || !closed {
		t.Fatalf("%s has no table between %q and %q", path, begin, end)
	}
	want := conditionTable()
	if table == want {
		return
	}
	if f := flag.Lookup("rewrite"); f != nil && f.Value.String() == "true" {
		if err := os.WriteFile(path, []byte(head+begin+want+end+tail), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Errorf("the table in %s is not that of the code: run `go test ./detector -run Documented -args -rewrite`", path)
}

// Each condition leads somewhere in a golden script, and is a complete row.
func TestEveryConditionHasAGoldenScript(t *testing.T) {
	files, err := filepath.Glob("testdata/judge/*")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	var all strings.Builder
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(b)
	}
	for _, m := range Conditions() {
		if !strings.Contains(all.String(), string(m.Condition)) {
			t.Errorf("no golden script has %s", m.Condition)
		}
		if m.Text == "" || m.Leads == "" || m.Severity == "" || m.Kind == "" {
			t.Errorf("the row of %s is incomplete: %+v", m.Condition, m)
		}
	}
}
