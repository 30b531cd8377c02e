package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// link matches a link in Markdown, and captures its target.
var link = regexp.MustCompile(`\]\(\s*([^)\s]+)\s*\)`)

func TestIndexHasEveryPage(t *testing.T) {
	index := readPage(t, "docs/README.md")
	for _, page := range pages(t, "docs/*/*.md") {
		if !strings.Contains(index, "]("+strings.TrimPrefix(page, "docs/")+")") {
			t.Errorf("docs/README.md lacks %s", page)
		}
	}
}

// TestLinks: what the documents refer to in this repository is there, with the heading.
func TestLinks(t *testing.T) {
	links := 0
	for _, file := range pages(t, "*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "bench/*.md", "chaos/*.md", "chaos/*/*.md", "*/*/README.md", "internal/*/*/README.md") {
		for _, m := range link.FindAllStringSubmatch(readPage(t, file), -1) {
			to, heading, _ := strings.Cut(m[1], "#")
			if strings.Contains(to, "://") {
				continue
			}
			links++
			at := filepath.Join(root, file)
			if to != "" {
				at = filepath.Join(filepath.Dir(at), to)
			}
			target, err := os.ReadFile(at)
			if err != nil {
				if info, serr := os.Stat(at); serr != nil || !info.IsDir() {
					t.Errorf("%s refers to %s: %v", file, m[1], err)
				}
				continue
			}
			if heading != "" && !headings(string(target))[heading] {
				t.Errorf("%s refers to %s: there is no such heading", file, m[1])
			}
		}
	}
	if links < 50 {
		t.Errorf("only %d links were found", links)
	}
}

// headings are the anchors of a document, as GitHub makes them.
func headings(text string) map[string]bool {
	out, punctuation := map[string]bool{}, regexp.MustCompile(`[^\p{L}\p{N} _-]`)
	for _, m := range regexp.MustCompile(`(?m)^#+ +(.+)$`).FindAllStringSubmatch(text, -1) {
		h := punctuation.ReplaceAllString(strings.ToLower(m[1]), "")
		out[strings.ReplaceAll(h, " ", "-")] = true
	}
	return out
}
