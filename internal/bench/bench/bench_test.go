package bench_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/bench/bench"
)

func TestRewrite(t *testing.T) {
	t.Parallel()
	doc := filepath.Join(t.TempDir(), "doc.md")
	write := func(text string) {
		if err := os.WriteFile(doc, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("before\n<!-- a -->\nold\n<!-- end a -->\nbetween\n<!-- b -->\n<!-- end b -->\nafter\n")
	for range 2 { // a second writing finds its marks again
		if err := bench.Rewrite(doc, "a", "new\n"); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(doc)
	if want := "before\n<!-- a -->\nnew\n<!-- end a -->\nbetween\n<!-- b -->\n<!-- end b -->\nafter\n"; err != nil || string(got) != want {
		t.Errorf("the document is %q, %v, want %q", got, err, want)
	}
	for _, text := range []string{"", "<!-- a -->\n", "<!-- end a --><!-- a -->\n"} {
		write(text)
		if err := bench.Rewrite(doc, "a", "new\n"); err == nil || !strings.Contains(err.Error(), `"<!-- end a -->"`) {
			t.Errorf("%q has no place for a table, and the error is %v", text, err)
		}
	}
}
