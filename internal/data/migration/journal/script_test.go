package journal

import (
	"crypto/sha256"
	"fmt"
	"testing"
)

// Installations are upgraded only if their version is lower, so an entry must never change.
func TestVersionRisesWithTheCode(t *testing.T) {
	t.Parallel()
	digests := map[int]string{
		3: "2c76b9a63623",
	}
	digest := fmt.Sprintf("%.6x", sha256.Sum256([]byte(bare(scriptSQL+source()))))
	if digests[Version] != digest {
		t.Errorf("the SQL is not that of version %d: raise Version, and add an entry with %q", Version, digest)
	}
}

func TestCommentsAreNotCode(t *testing.T) {
	t.Parallel()
	if got := bare("-- Why.\nBEGIN\n\n\t-- how\n\tRETURN '--';\n"); got != "BEGIN\nRETURN '--';\n" {
		t.Errorf("got %q", got)
	}
}
