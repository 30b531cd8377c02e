package repairs

import (
	"testing"

	"healer/config"
	"healer/internal/data/repair/repairs/permit"
)

func TestWhoChoosesBetweenRowsWithOneValue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		work   permit.Work
		change func(*config.Config)
		want   bool
	}{
		{"continuous repair", permit.Drift, func(*config.Config) {}, false},
		{"the same if duplicates are merged", permit.Drift, func(c *config.Config) { c.Duplicates = config.MergeDuplicates }, true},
		{"the same with the policy stop", permit.Drift, func(c *config.Config) {
			c.Duplicates, c.Recovery.Conflicts = config.MergeDuplicates, config.StopAtConflict
		}, false},
		{"verify --repair", permit.Verify, func(*config.Config) {}, true},
	} {
		cfg := config.Defaults()
		cfg.Verification.Repair = config.RepairRows
		c.change(&cfg)
		if got := ForAgent(&cfg, nil, nil, Agent{DataDir: t.TempDir()}).Begin(Purpose{Work: c.work}).ResolvesDuplicates(); got != c.want {
			t.Errorf("%s: %t, want %t", c.name, got, c.want)
		}
	}
}
