package codes

import (
	"embed"
	"strings"
	"sync"
)

//go:embed registry/*.txt
var files embed.FS

//nolint:gochecknoglobals // an index of the embedded files, which never changes
var entries = sync.OnceValue(func() map[string]Entry {
	byCode := map[string]Entry{}
	for _, paragraph := range Paragraphs() {
		if e := Parse(paragraph); e["code"] != "" {
			byCode[e["code"]] = e
		}
	}
	return byCode
})

// Entry has the fields of an entry of the registry, by name.
type Entry map[string]string

// Remedy returns the standing remedy for a code, or "" if it has none.
func Remedy(code string) string { return entries()[code]["remedy"] }

// Critical reports whether a finding means that rows are wrong or lost although all links move, or that no commit ends.
func Critical(code string) bool { return entries()[code]["status"] == "critical" }

// Degrades reports whether a cluster is not healthy with such a finding, although the node is ready.
func Degrades(code string) bool { return entries()[code]["status"] == "degraded" }

// Paragraphs returns the text of the registry, in the order of the reference.
func Paragraphs() (all []string) {
	topics, _ := files.ReadDir("registry") // embedded files can always be read
	for _, topic := range topics {
		text, _ := files.ReadFile("registry/" + topic.Name())
		all = append(all, strings.Split(strings.TrimSpace(string(text)), "\n\n")...)
	}
	return all
}

// Parse returns the entry in a paragraph, or nil if the paragraph is Markdown.
func Parse(paragraph string) Entry {
	if !strings.HasPrefix(paragraph, "code:") && !strings.HasPrefix(paragraph, "also:") {
		return nil
	}
	e := Entry{}
	for line := range strings.Lines(strings.ReplaceAll(paragraph, "\n ", " ")) {
		name, value, _ := strings.Cut(line, ":")
		e[name] = strings.Join(strings.Fields(value), " ")
	}
	return e
}
