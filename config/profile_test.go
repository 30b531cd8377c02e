package config_test

import (
	"strings"
	"testing"

	"healer/config"
)

func TestKeysOfSlotsWinOverTheProfile(t *testing.T) {
	t.Parallel()
	const cluster = "cluster: app\nprofile: hands_off\nnats: {url: \"nats://10.0.0.9\"}\nnodes:\n" +
		"  - {name: n1, dsn: \"host=10.0.0.1\", gossip: \"10.0.0.1:7941\", api: \"10.0.0.1:8081\"}\n"
	for lines, byItself := range map[string]bool{
		"": true,
		"slots: {max_bytes: 1GiB, release_after: 1h, release_mesh_slots: false}\nrecovery: {rebuild: manual, ddl: stop}\n": false,
	} {
		cfg, err := config.Parse("healer.yaml", []byte(cluster+lines), nil)
		if err != nil {
			t.Fatal(err)
		}
		for i, got := range []bool{
			cfg.Recovery.DDL == config.ReplayDDL,
			cfg.WatchesDisk(), cfg.Slots.ReleaseAfter == 0, cfg.Slots.ReleaseMeshSlots, cfg.Recovery.Rebuild == config.ReadmitByAgents,
		} {
			if got != byItself {
				t.Errorf("with %q, key %d is wrong: %+v, %+v", lines, i, cfg.Slots, cfg.Recovery)
			}
		}
	}
}

func TestProfileChangesDefaultsOnly(t *testing.T) {
	t.Parallel()
	const cluster = "cluster: app\nnats: {url: \"nats://10.0.0.9\"}\nnodes:\n" +
		"  - {name: n1, dsn: \"host=10.0.0.1\", gossip: \"10.0.0.1:7941\", api: \"10.0.0.1:8081\"}\n"
	const profile = "profile: hands_off\n"
	for _, c := range []struct{ name, lines, want string }{
		{"no profile", "", "off report  manual"},
		{"profile", profile, "continuous last_update_wins auto auto"},
		{"keys after it", profile + "verification: {mode: off}\nlinks: {heal: report}\n", "off last_update_wins report auto"},
		{"keys before it", "verification: {repair: report}\nrecovery: {readmit: manual}\n" + profile, "continuous report auto manual"},
		{"other keys of the sections", profile + "verification: {interval: 2s}\nrecovery: {hold_down: 1s}\n", "continuous last_update_wins auto auto"},
		{"keys without a value", profile + "verification:\n  mode:\nlinks:\n", "continuous last_update_wins auto auto"},
	} {
		cfg, err := config.Parse("healer.yaml", []byte(cluster+c.lines), nil)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		got := strings.Join([]string{
			string(cfg.Verification.Mode), string(cfg.Verification.Repair), string(cfg.Links.Heal), string(cfg.Recovery.Readmit),
		}, " ")
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	_, err := config.Parse("healer.yaml", []byte(cluster+"profile: hands-off\n"), nil)
	if err == nil || !strings.Contains(err.Error(), `did you mean "hands_off"`) {
		t.Errorf("a misspelled profile: %v", err)
	}
}
