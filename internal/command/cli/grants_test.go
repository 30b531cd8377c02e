package cli

import (
	"strings"
	"testing"
)

// People run psql -c "$(healer grants)". The rest of Linux's limit is for the grants that a configuration file adds.
func TestGrantsFitIntoOneArgument(t *testing.T) {
	t.Parallel()
	const most = 120 << 10
	var out strings.Builder
	cmd := App{}.grantsCommand()
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"--role", strings.Repeat("r", 63)})
	if err := cmd.Execute(); err != nil || out.Len() > most || !strings.Contains(out.String(), "The event triggers") {
		t.Errorf("%d bytes, want the event triggers in at most %d; error %v", out.Len(), most, err)
	}
}
