package hostfiles

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/config"
)

func options(t *testing.T) Options {
	t.Helper()
	o := Options{File: filepath.Join(t.TempDir(), "healer.yaml"), Target: t.TempDir(), Now: time.Now()}
	o.Text = []byte("cluster: app\nnats: {url: 'nats://127.0.0.1:1'}\n" + Setting + "nodes:\n")
	for i, pass := range []string{filepath.Join(o.Target, "pgpass"), filepath.Join(t.TempDir(), "personal")} {
		must(t, os.WriteFile(pass, []byte("*:*:*:*:x\n"), 0o600))
		o.Text = fmt.Appendf(o.Text, "  - {name: n%d, dsn: 'passfile=%s', gossip: '127.0.0.%[1]d:1', api: '127.0.0.%[1]d:2'}\n", i+1, pass)
	}
	var err error
	o.Config, err = config.Parse(o.File, o.Text, nil)
	must(t, err)
	return o
}

func written(t *testing.T, o Options) *Plan {
	t.Helper()
	p, err := Make(o)
	must(t, err)
	must(t, p.Write())
	return p
}

func TestAHostGetsNeitherTheKeyOfTheCANorPersonalPasswords(t *testing.T) {
	t.Parallel()
	want := []string{
		"healer.yaml", "agent.env", "pgpass", "secrets/agent.key", "secrets/agent.pem", "secrets/ca.pem",
		"secrets/gossip.keys", "secrets/api.token", "secrets/api.reader",
	}
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(written(t, options(t)).Hosts[1].Changed)); !slices.Equal(got, want) {
		t.Errorf("%v: want %v", got, want)
	}
}

func TestHostsGetTheSecretsOfHooks(t *testing.T) {
	t.Parallel()
	o := options(t)
	o.Config.Hooks = []config.Hook{{SecretFile: filepath.Join(o.Target, "slack.url")}, {SecretFile: "/run/secrets/key"}, {}}
	o.Config.Hooks = append(o.Config.Hooks, config.Hook{SecretFile: filepath.Join(o.Target, "app", "slack.url")}) // as with a second database
	if _, err := Make(o); err == nil || !strings.Contains(err.Error(), "hooks[0].secret_file") {
		t.Fatalf("a missing secret: %v", err)
	}
	must(t, os.WriteFile(filepath.Join(filepath.Dir(o.File), "slack.url"), []byte("secret"), 0o600))
	p := written(t, o)
	got, err := os.ReadFile(filepath.Join(p.Hosts[1].Dir, "slack.url"))
	if err != nil || string(got) != "secret" || !slices.Equal(p.Elsewhere, []string{"/run/secrets/key"}) {
		t.Errorf("the host has %q, %v; elsewhere are %v", got, err, p.Elsewhere)
	}
}

func TestCertificatesAreRenewedWhenDue(t *testing.T) {
	t.Parallel()
	o := options(t)
	end := written(t, o).Hosts[0].NotAfter
	o.Now = end.Add(-RenewWithin - day)
	if got := written(t, o).Hosts[0].Changed; len(got) > 0 {
		t.Fatalf("%v: want nothing", got)
	}
	o.Now = end.Add(-RenewWithin + day)
	if got := written(t, o).Hosts[0].Changed; !slices.Equal(got, []string{"secrets/agent.pem"}) {
		t.Fatalf("changed: %v", got)
	}
	o.Now = o.Now.Add(caLife)
	_, err := Make(o)
	if err == nil || !strings.Contains(err.Error(), "is valid only until") {
		t.Fatalf("an expired CA: %v", err)
	}
}

func TestAnInterruptedRunIsCompleted(t *testing.T) {
	t.Parallel()
	for done := range len(written(t, options(t)).writes) {
		o := options(t)
		p, err := Make(o)
		must(t, err)
		all := len(p.writes)
		p.writes = p.writes[:done]
		must(t, p.Write())
		rest, err := Make(o)
		must(t, err)
		if len(rest.writes) != all-done {
			t.Fatalf("%d entries: want %d", len(rest.writes), all-done)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
