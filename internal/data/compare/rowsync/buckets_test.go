package rowsync

import (
	"testing"

	"healer/internal/sql/keyset"
)

// An index is called corrupt only if two passes find the very same row versions.
func TestRowThatIsInsertedAgainIsAnotherVersion(t *testing.T) {
	key := keyset.Key{"18"}
	onFirstNode := func(xmin string) string {
		l := newListing(2)
		l.add(0, "digest", xmin, key)
		return l.had(key.ID())
	}
	first, unchanged, again := onFirstNode("700"), onFirstNode("700"), onFirstNode("731")
	if first != unchanged || first == again {
		t.Errorf("first %q, unchanged %q, inserted again %q", first, unchanged, again)
	}
}
