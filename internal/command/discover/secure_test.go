package discover_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/events/natsbus"
	"healer/internal/agent"
	"healer/internal/command/reach"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/broker"
)

// secured runs agents from the directories that init --secure makes, and uses them as their operator.
func secured(t *testing.T, dsn string) {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "healer.yaml")
	run := func(want int, args ...string) string {
		t.Helper()
		code, out, say := healer(t, args...)
		if code != want {
			t.Fatalf("healer %v\n%s%s", args, out, say)
		}
		return out + say
	}
	run(0, "init", "--secure", "--dsn", dsn, "--out", file)
	useFreePorts(t, file)
	if said := run(0, "secure", "-c", file); strings.Contains(said, "secrets/") {
		t.Fatalf("secrets were made again:\n%s", said)
	}
	c, err := config.Load(file, check)
	must(t, err)
	for _, name := range c.Names() {
		runAgent(t, name, filepath.Join(dir, "hosts", name, "healer.yaml"))
	}
	pgtest.Eventually(t, 2*time.Minute, "the agents find the mesh healthy, and share a stream", func() error {
		all := reach.Agents(t.Context(), c)
		for _, name := range c.Names() {
			if s := all[name]; s.State != "healthy" || !s.Gossip.Encrypted || !s.NATS.StreamReady {
				return fmt.Errorf("%s: %s %v %+v", name, s.State, s.Reasons, s.NATS)
			}
		}
		return nil
	})
	events, err := natsbus.Dial(t.Context(), broker.Dial(c, "operator"))
	must(t, err)
	defer events.Close()
	pgtest.Eventually(t, time.Minute, "an operator gets into NATS without an agent's key", func() error {
		if !events.Connected() {
			return errors.New("not connected")
		}
		return nil
	})

	history := []string{"recovery", "history", "--timeout=1m", "--api", c.Nodes[0].API, "--ca-file", c.API.TLS.CAFile}
	if said, want := run(3, history...), "reading needs a token"; !strings.Contains(said, want) {
		t.Fatalf("%q lacks %q", said, want)
	}
	run(0, append(history, "--token-file", c.API.TokenFile)...)
	if said, want := run(1, "pause", "--timeout=1m", "-c", file, "--token-file", c.API.ReaderTokenFile), "a wrong one"; !strings.Contains(said, want) {
		t.Fatalf("%q lacks %q", said, want)
	}

	before := withoutToken(t, c, "/livez")
	if got := before.StatusCode; got != http.StatusOK {
		t.Fatalf("status %d", got)
	}
	run(0, "secure", "--renew", "-c", file)
	if before.TLS.PeerCertificates[0].Equal(withoutToken(t, c, "/livez").TLS.PeerCertificates[0]) {
		t.Fatal("the old certificate is still in use")
	}
	run(0, "pause", "--timeout=1m", "-c", file)
}

func useFreePorts(t *testing.T, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	text = regexp.MustCompile(`"127\.0\.0\.1:\d+"`).ReplaceAllFunc(text, func([]byte) []byte { return fmt.Appendf(nil, "%q", pgtest.Addr(t)) })
	must(t, os.WriteFile(file, text, 0o600))
}

func runAgent(t *testing.T, name, file string) {
	t.Helper()
	c, err := config.Load(file, check)
	must(t, err)
	if !strings.HasPrefix(c.Gossip.Keys, filepath.Dir(file)) {
		t.Fatalf("the agent uses %s, which its host does not have", c.Gossip.Keys)
	}
	ctx, cancel := context.WithCancel(context.Background())
	dir, ended := t.TempDir(), make(chan error, 1)
	go func() {
		ended <- agent.Run(ctx, agent.Options{Config: c, Node: name, DataDir: dir, Version: "test", Log: slog.New(slog.DiscardHandler)})
	}()
	t.Cleanup(func() {
		cancel()
		must(t, <-ended)
	})
}

func withoutToken(t *testing.T, c *config.Config, path string) *http.Response {
	t.Helper()
	client, err := reach.Files{CA: c.API.TLS.CAFile}.Client(true)
	must(t, err)
	res, err := client.Get("https://" + c.Nodes[0].API + path)
	must(t, err)
	must(t, res.Body.Close())
	return res
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
