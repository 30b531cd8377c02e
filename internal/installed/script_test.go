package installed

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"strings"
	"testing"
)

// Installations are upgraded only if their version is lower, so an entry must never change.
func TestVersionRisesWithTheCode(t *testing.T) {
	t.Parallel()
	digests := map[int]string{
		3:  "2c76b9a63623",
		4:  "b4bf884faf4d",
		5:  "514cdea5bbb4",
		6:  "935c89d71ed2",
		7:  "6e9822a84351",
		8:  "1887b9ce058b",
		9:  "3912fb512073",
		10: "927091a814a1",
		11: "3400b599b4b8",
		12: "353bd0751de4",
	}
	digest := fmt.Sprintf("%.6x", sha256.Sum256([]byte(bare(template()))))
	if digests[Version] != digest {
		t.Errorf("the SQL is not that of version %d: raise Version, and add an entry with %q", Version, digest)
	}
}

func TestLinesAreShort(t *testing.T) {
	t.Parallel()
	names, err := fs.Glob(files, "*/*.sql")
	if len(names) == 0 {
		t.Fatalf("there are no files; error %v", err)
	}
	for _, name := range names {
		for i, line := range strings.Split(read(name), "\n") {
			if width := len(line) + 3*strings.Count(line, "\t"); width > 120 {
				t.Errorf("%s:%d has %d columns", name, i+1, width)
			}
		}
	}
}

func TestCommentsAreNotCode(t *testing.T) {
	t.Parallel()
	if got := bare("-- Why.\nBEGIN\n\n\t-- how\n\tRETURN '--';\n"); got != "BEGIN\nRETURN '--';\n" {
		t.Errorf("got %q", got)
	}
}
