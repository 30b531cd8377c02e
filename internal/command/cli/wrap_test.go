package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWrap(t *testing.T) {
	t.Parallel()
	for name, lines := range map[string][]string{
		"prose, with apostrophes": {"n1's rows and n2's rows differ,", "  and n3's rows are missing"},
		"an item of a list":       {"  - n3: failed: connections are", "    refused"},
		"a command that fits":     {"choose whose rows stay:", "  healer link heal --keep n1;", "  then wait"},
		"a command that does not": {"choose:", "  healer link heal --keep n1 --table 'public.my users' --dry-run;", "  then wait"},
		"a path as a value":       {"run", "  healer schema sync --data-dir /var/lib/healer --dry-run"},
		"SQL that fits":           {"as a superuser on n2:", "  ALTER SUBSCRIPTION s ENABLE;"},
		"SQL with literals":       {"ALTER SUBSCRIPTION s CONNECTION", "  'host=10.0.0.1 dbname=app user=healer'"},
		"SQL with a comment":      {"REINDEX INDEX a;", "  -- and then refresh the collation's version"},
	} {
		text := lines[0]
		for _, line := range lines[1:] {
			text += " " + strings.TrimSpace(line)
		}
		if diff := cmp.Diff(lines, wrap(text, 32)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
		if got := wrap(text, 0); !slices.Equal(got, []string{text}) {
			t.Errorf("%s: without a width it is wrapped: %q", name, got)
		}
	}
}
