package remedy_test

import (
	"strings"
	"testing"

	"healer/internal/text/remedy"
)

func TestLocal(t *testing.T) {
	t.Parallel()
	for _, marked := range []string{ // @ is where replication is switched off
		"@ALTER TABLE t ADD PRIMARY KEY (...), or ALTER TABLE t REPLICA IDENTITY FULL",
		"run on n2: @CREATE TABLE t (); ALTER TABLE t OWNER TO app; SELECT 1",
		"on n1: BEGIN; @ALTER SEQUENCE s START 1; COMMIT;\non n2: BEGIN; @ALTER SEQUENCE s START 2; COMMIT;",
		"REINDEX INDEX i; @ALTER COLLATION c REFRESH VERSION",
		"ALTER SYSTEM SET wal_level = logical",
		"make the same ALTER TABLE on all nodes",
	} {
		text, want := strings.ReplaceAll(marked, "@", ""), strings.ReplaceAll(marked, "@", remedy.Unreplicated+" ")
		for _, from := range []string{text, want} {
			if got := remedy.Local("spock", from); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		if got := remedy.Local("pglogical", text); got != text {
			t.Errorf("without Spock: %q", got)
		}
	}
}
