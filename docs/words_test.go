package docs

import (
	"os"
	"path/filepath"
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
	files, err := filepath.Glob("*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range append(files, "../README.md") {
		raw, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.FieldsFunc(strings.ToLower(string(raw)), separates), " ")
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
