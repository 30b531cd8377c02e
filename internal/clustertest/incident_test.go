package clustertest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Slack hears of a lost host from the agents that are left, and of its return from whichever sends then.
func TestSlackIsToldOfAnIncident(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	var messages lockedBuffer
	slack := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			fmt.Fprintf(&messages, "%s\n", body)
		}
	}))
	t.Cleanup(slack.Close)
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Hooks = []config.Hook{{Service: config.Slack, SecretFile: secretFile(t, slack.URL), From: "degraded", After: time.Second, Timeout: time.Minute}}
	c.startAll()
	last := func(want string) {
		t.Helper()
		c.Eventually("Slack's last message has "+want, func() error {
			all := strings.Split(strings.TrimSpace(messages.String()), "\n")
			if !strings.Contains(all[len(all)-1], want) {
				return fmt.Errorf("it has got %q", all)
			}
			return nil
		})
	}
	c.Eventually("a slow start is no incident any more", func() error {
		s, err := c.status("n2")
		if err == nil && s.Hooks[0].Told.State != "healthy" {
			err = fmt.Errorf("%+v", s.Hooks[0])
		}
		return err
	})
	c.Must(c.Mesh.Kill(t.Context(), "n1"), c.stop("n1"))
	last("n1: ")
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.start("n1")
	last("Resolved")
}
