package doctest

import (
	"strings"
	"testing"
)

func TestOneWordForOneThing(t *testing.T) {
	retired := map[string][]string{
		"replay or copy":     {"carry", "carries", "carried", "carrying"},
		"built-in":           {"native replication", "native subscription", "native subscriptions"},
		"provider":           {"a publisher", "the publisher"},
		"origin":             {"author"},
		"privileges":         {"rights"},
		"configuration file": {"cluster's file"},
		"rejoin":             {"take it back", "taken back"},
		"combine":            {"merge duplicates", "duplicates are merged"},
	}
	separates := func(r rune) bool { return strings.ContainsRune(" \n.,:;*[]()", r) }
	for _, file := range append(pages(t, "docs/*.md", "docs/*/*.md"), "README.md") {
		text := strings.Join(strings.FieldsFunc(strings.ToLower(readPage(t, file)), separates), " ")
		text = strings.ReplaceAll(text, "carried out", "")
		for chosen, others := range retired {
			for _, other := range others {
				if strings.Contains(text, " "+other+" ") {
					t.Errorf("%s says %q: use %s", file, other, chosen)
				}
			}
		}
	}
}
