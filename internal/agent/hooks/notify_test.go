package hooks

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/api"
	"healer/config"
)

// inbox is a service that three agents post to, in fake time.
type inbox struct {
	t      *testing.T
	agents map[string]*Hooks
	hook   config.Hook
	now    time.Time
	// cutOff is an agent that reaches the service, but no other agent.
	cutOff string

	mu     sync.Mutex
	down   bool
	bodies []string
}

func newInbox(t *testing.T, service config.Service) *inbox {
	in := &inbox{t: t, agents: map[string]*Hooks{}, now: time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		in.mu.Lock()
		defer in.mu.Unlock()
		body, err := io.ReadAll(r.Body)
		if in.down || err != nil || r.Header.Get("Content-Type") != "application/json" {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		in.bodies = append(in.bodies, string(body))
	}))
	t.Cleanup(srv.Close)
	in.hook = config.Hook{Service: service, Webhook: srv.URL, SecretFile: secretFile(t, "key\n"), From: "degraded", After: 30 * time.Second, Timeout: time.Minute}
	if service == config.Slack {
		in.hook.Webhook, in.hook.SecretFile = "", secretFile(t, "\xef\xbb\xbf"+srv.URL+"\r\n")
	}
	for _, n := range []string{"n1", "n2", "n3"} {
		in.start(n)
	}
	return in
}

func (in *inbox) start(agent string) {
	h, err := Start(in.t.Context(), Options{Agent: agent, Hooks: []config.Hook{in.hook}, Log: slog.New(slog.DiscardHandler)})
	must(in.t, err)
	in.agents[agent] = h
}

// because makes reasons. The cause of each is its text up to a colon.
func because(state api.State, texts ...string) (out []api.Reason) {
	for _, text := range texts {
		cause, _, _ := strings.Cut(text, ":")
		out = append(out, api.Reason{State: state, Cause: cause, Text: text})
	}
	return out
}

// pass lets time go by with reasons of one state, and returns what was posted.
func (in *inbox) pass(d time.Duration, state api.State, texts ...string) []string {
	return in.with(d, because(state, texts...)...)
}

// with does the same for any reasons. The sender looks last, so the others learn of a message as late as can be.
func (in *inbox) with(d time.Duration, reasons ...api.Reason) []string {
	for end := in.now.Add(d); in.now.Before(end); in.now = in.now.Add(notifyEvery) {
		for _, name := range []string{"n3", "n2", "n1"} {
			asking := in.agents[name]
			if asking == nil {
				continue
			}
			var all []api.Status
			for _, n := range []string{"n1", "n2", "n3"} {
				if h := in.agents[n]; h != nil && (n == in.cutOff) == (name == in.cutOff) {
					all = append(all, api.Status{Cluster: "app", Agent: n, Hooks: h.Status()})
				}
			}
			asking.notify(in.t.Context(), in.now, all, reasons)
		}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	got := in.bodies
	in.bodies = nil
	return got
}

func (in *inbox) refuse(down bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.down = down
}

// expect compares bodies as JSON.
func (in *inbox) expect(when string, got []string, want ...string) {
	in.t.Helper()
	var a, b any
	must(in.t, json.Unmarshal([]byte("["+strings.Join(got, ",")+"]"), &a))
	must(in.t, json.Unmarshal([]byte("["+strings.Join(want, ",")+"]"), &b))
	if diff := cmp.Diff(b, a); diff != "" {
		in.t.Errorf("%s:\n%s", when, diff)
	}
}

func TestSlackIsToldOnce(t *testing.T) {
	t.Parallel()
	text := func(s string) string {
		return fmt.Sprintf(`{"text": %q, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}`, s)
	}
	in := newInbox(t, config.Slack)
	in.expect("at rest", in.pass(time.Minute, api.Healthy))
	in.expect("healed in time", append(in.pass(25*time.Second, api.Critical, "a duplicate"), in.pass(35*time.Second, api.Healthy)...))
	delete(in.agents, "n1")
	in.expect("the sender's host is lost", in.pass(time.Hour, api.Degraded, "n1: failed"), text("PostgreSQL cluster app is degraded:\n• n1: failed"))
	in.start("n1")
	in.expect("it is back, and the cluster well for a moment", append(in.pass(5*time.Second, api.Healthy), in.pass(55*time.Second, api.Degraded, "n1: returning")...),
		text("PostgreSQL cluster app is degraded:\n• n1: returning"))
	in.refuse(true)
	in.expect("Slack is down", in.pass(time.Minute, api.Critical, "t(<!channel> & \x1b\nmore)"))
	if s := in.agents["n1"].Status()[0]; s.Failed == 0 || !strings.Contains(s.Problem, "429") {
		t.Errorf("the failure is not shown: %+v", s)
	}
	in.refuse(false)
	in.expect("it gets worse", in.pass(time.Minute, api.Critical, "t(<!channel> & \x1b\nmore)"),
		text("PostgreSQL cluster app is critical, for a new reason:\n• t(&lt;!channel&gt; &amp; more)"))
	in.expect("it gets better", in.pass(time.Minute, api.Degraded, "n1: returning"), text("PostgreSQL cluster app is degraded, for a new reason:\n• n1: returning"))
	in.expect("it is over", in.pass(time.Hour, api.Healthy), text("Resolved: the incident of PostgreSQL cluster app is over after 1h4m10s."))
}

func TestPagerDuty(t *testing.T) {
	t.Parallel()
	const resolve = `{"routing_key": "key", "dedup_key": "healer/app", "event_action": "resolve"}`
	in := newInbox(t, config.PagerDuty)
	in.expect("what forgotten agents may have left open", in.pass(time.Minute, api.Healthy), resolve)
	in.expect("an incident", in.pass(time.Hour, api.Degraded, "n1: failed", "n2: fenced"), `{"routing_key": "key", "dedup_key": "healer/app",
		"event_action": "trigger", "client": "Healer", "payload": {"summary": "PostgreSQL cluster app is degraded: n1: failed; n2: fenced",
		"severity": "warning", "source": "app", "component": "postgresql", "timestamp": "2026-01-02T03:01:00Z",
		"custom_details": {"reasons": ["n1: failed", "n2: fenced"]}}}`)
	long := strings.Repeat("€", 5000)
	got := in.pass(time.Minute, api.Critical, strings.Fields(strings.Repeat(long+" ", 600))...)
	var event struct{ Payload struct{ Summary string } }
	if len(got) != 2 || got[1] != `{"dedup_key":"healer/app","event_action":"resolve","routing_key":"key"}` ||
		json.Unmarshal([]byte(got[0]), &event) != nil || len(event.Payload.Summary) > maxSummary || len(got[0]) > 8<<10 {
		t.Errorf("600 long reasons: %.2000q", got)
	}
	in.expect("it is over", in.pass(time.Minute, api.Healthy), strings.Replace(resolve, "app", "app/20260102T040100Z", 1))
}

func TestAlertmanager(t *testing.T) {
	t.Parallel()
	alert := func(severity, rest string) string {
		rest = map[string]string{"warning": `}, "startsAt": "2026-01-02T03:00:00Z", `, "critical": `, "since": "20260102T030140Z"}, "startsAt": "2026-01-02T03:01:40Z", `}[severity] + rest
		return `{"labels": {"alertname": "HealerIncident", "cluster": "app", "severity": "` + severity + `"` + rest + `}`
	}
	warning := "[" + alert("warning", `"annotations": {"summary": "PostgreSQL cluster app is degraded", "description": "why"}`) + "]"
	in := newInbox(t, config.Alertmanager)
	in.expect("it is repeated every minute", in.pass(2*time.Minute-20*time.Second, api.Degraded, "why"), warning, warning)
	in.expect("it gets worse", in.pass(40*time.Second, api.Critical, "why"), "["+alert("warning", `"endsAt": "2026-01-02T03:02:10Z"`)+","+
		alert("critical", `"annotations": {"summary": "PostgreSQL cluster app is critical", "description": "why"}`)+"]")
	in.expect("it is over", in.pass(time.Hour, api.Healthy), "["+alert("critical", `"endsAt": "2026-01-02T03:02:30Z"`)+"]")
}

func TestOnlyCriticalIncidents(t *testing.T) {
	t.Parallel()
	in := newInbox(t, config.Slack)
	in.hook.From, in.agents = "critical", map[string]*Hooks{}
	in.start("n1")
	for _, c := range []struct {
		state api.State
		want  int
	}{{api.Degraded, 0}, {api.Critical, 1}, {api.Degraded, 1}, {api.Healthy, 0}} {
		reasons := because(c.state, "why")
		if c.state == api.Healthy {
			reasons = nil
		}
		if got := in.with(time.Hour, reasons...); len(got) != c.want {
			t.Errorf("%s: %q", c.state, got)
		}
	}
}
