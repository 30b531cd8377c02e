package doctest

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"healer/internal/codes"
)

var rewrite = flag.Bool("rewrite", false, "write the pages that are generated from the registry of codes")

const (
	troubleshooting = "docs/operating/troubleshooting.md"
	generatedBegins = "<!-- Generated from internal/codes/registry by go test ./internal/lab/doctest -args -rewrite -->\n"
	generatedEnds   = "\n<!-- End of the generated part -->\n"
)

func TestReferenceOfCodesIsCurrent(t *testing.T) {
	page := generatedBegins
	var entries []codes.Entry
	for _, paragraph := range codes.Paragraphs() {
		if e := codes.Parse(paragraph); e != nil {
			entries = append(entries, e)
			continue
		}
		page += table(entries) + "\n" + paragraph + "\n"
		entries = nil
	}
	requireCurrent(t, "docs/reference/codes.md", page+table(entries))
}

func TestCommonCodesAreCurrent(t *testing.T) {
	registered := registeredCodes(t)
	var common []codes.Entry
	for _, code := range []string{
		"no_majority", "no_primary", "agent_silent", "node_not_ready", "mode_advise", "no_route",
		"duplicate_key", "schema_mismatch", "slot_lost", "duplicate_undecided", "behind_watermark",
	} {
		if registered[code]["meaning"] == "" {
			t.Fatalf("%s has no meaning of its own", code)
		}
		common = append(common, registered[code])
	}
	before, rest, _ := strings.Cut(readPage(t, troubleshooting), generatedBegins)
	_, after, found := strings.Cut(rest, generatedEnds)
	if !found {
		t.Fatal("the generated part is not marked")
	}
	requireCurrent(t, troubleshooting, before+generatedBegins+table(common)+generatedEnds+after)
}

func requireCurrent(t *testing.T, file, want string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(filepath.Join(root, file), []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if readPage(t, file) != want {
		t.Errorf("%s differs from internal/codes/registry: edit that, and run go test ./internal/lab/doctest -args -rewrite", file)
	}
}

// table renders entries as Markdown. Those that are alike share a row.
func table(entries []codes.Entry) string {
	if len(entries) == 0 {
		return ""
	}
	names := map[string][]string{}
	for _, e := range entries {
		row := cmp.Or(e["like"], codeOf(e))
		names[row] = append(names[row], "`"+codeOf(e)+"`")
	}
	text := "\n| code | cause | fix |\n|---|---|---|\n"
	for _, e := range entries {
		if e["like"] == "" {
			text += fmt.Sprintf("| %s | %s | %s |\n", strings.Join(names[codeOf(e)], ", "), e["meaning"], fix(e))
		}
	}
	return text
}

func codeOf(e codes.Entry) string { return cmp.Or(e["code"], e["also"]) }

// fix returns the advice, or else the printed remedy as a sentence with links.
func fix(e codes.Entry) string {
	if e["advice"] != "" || e["remedy"] == "" {
		return e["advice"]
	}
	text := regexp.MustCompile(`docs/(\w+/([\w-]+)\.md[#\w-]*)`).ReplaceAllString(e["remedy"], "see [$2](../$1)")
	text = regexp.MustCompile(`^healer \w+`).ReplaceAllString(text, "`$0`")
	return strings.ToUpper(text[:1]) + text[1:]
}
