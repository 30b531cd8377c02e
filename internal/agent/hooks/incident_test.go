package hooks

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/topology"
)

// pager keeps incidents as PagerDuty does: it pages only for a key that is not open.
type pager struct {
	*inbox
	open  map[string]bool
	pages []string
}

func newPager(t *testing.T) *pager {
	return &pager{inbox: newInbox(t, config.PagerDuty), open: map[string]bool{}}
}

func (p *pager) live(d time.Duration, reasons ...api.Reason) {
	for _, body := range p.with(d, reasons...) {
		var e struct {
			Key     string `json:"dedup_key"`
			Action  string `json:"event_action"`
			Payload struct{ Summary string }
		}
		must(p.t, json.Unmarshal([]byte(body), &e))
		if e.Action == "resolve" {
			delete(p.open, e.Key)
		} else if !p.open[e.Key] {
			p.open[e.Key], p.pages = true, append(p.pages, e.Payload.Summary)
		}
	}
}

func (p *pager) paged(about string) (times int) {
	for _, page := range p.pages {
		if _, reasons, _ := strings.Cut(page, ": "); strings.HasPrefix(reasons, about) {
			times++
		}
	}
	return times
}

var (
	question = api.Reason{State: api.Critical, Cause: "duplicate", Text: "two users have one address", Remedy: "choose one"}
	fenced   = api.Reason{State: api.Degraded, Cause: "absent/n3", Text: "n1: fenced off from n3"}
	lost     = api.Reason{State: api.Degraded, Cause: "absent/n3", Text: "n3: failed", Remedy: "start it"}
)

// While a question is open a node is lost twice. The sender dies, or is restarted, at each moment in turn.
func TestEachCausePagesWhenEverTheSenderDies(t *testing.T) {
	t.Parallel()
	var story [][]api.Reason
	for _, reasons := range [][]api.Reason{{question}, {question, fenced, lost}, {question}, {question, fenced, lost}, nil, {question}, nil} {
		story = append(story, slices.Repeat([][]api.Reason{reasons}, int(80*time.Second/notifyEvery))...)
	}
	for dies := range len(story) - 4 {
		for _, restarted := range []bool{false, true} {
			p := newPager(t)
			for at, reasons := range story {
				if at == dies {
					delete(p.agents, "n1")
					if restarted {
						p.start("n1")
					}
				}
				p.live(notifyEvery, reasons...)
			}
			if p.paged("two users have one address. Remedy: choose one") != 2 || p.paged("n3: failed. Remedy: start it") != 2 || len(p.open) > 0 {
				t.Errorf("death at look %d, restarted %t: pages %q, still open %v", dies, restarted, p.pages, p.open)
			}
		}
	}
}

func TestALaterAlertIsResolvedByItself(t *testing.T) {
	t.Parallel()
	in := newInbox(t, config.Slack)
	in.with(time.Hour, question)
	in.expect("what passes by itself", append(in.with(25*time.Second, question, lost), in.with(time.Minute, question)...))
	for _, c := range []struct {
		reasons []api.Reason
		want    string
	}{
		{[]api.Reason{question, fenced, lost}, `is critical, for a new reason:\n• n3: failed. Remedy: start it\n• n1: fenced off from n3\n• two users`},
		{[]api.Reason{fenced, lost}, `Partly resolved: PostgreSQL cluster app is degraded:\n• n3: failed`},
		{nil, "Resolved: "},
	} {
		if got := in.with(time.Hour, c.reasons...); len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("want one message with %q: %q", c.want, got)
		}
	}
}

func TestOthersStandInForASenderThatGetsNothingOut(t *testing.T) {
	t.Parallel()
	p := newPager(t)
	for range 20 {
		p.start("n1")
		p.live(20*time.Second, question)
	}
	if p.paged("two users") != 1 {
		t.Errorf("pages: %q", p.pages)
	}
}

func TestAlertsOfBothSidesOfAPartitionAreResolved(t *testing.T) {
	t.Parallel()
	p := newPager(t)
	p.live(time.Minute, question)
	n3 := p.agents["n3"]
	p.cutOff, p.agents = "n3", map[string]*Hooks{"n3": n3}
	p.live(time.Minute, append(because(api.Critical, "no majority"), question)...)
	delete(p.agents, "n3")
	p.start("n1")
	p.live(time.Minute, question, lost)
	p.cutOff, p.agents["n3"] = "", n3
	p.live(time.Minute)
	if p.paged("no majority") != 1 || len(p.open) > 0 {
		t.Errorf("pages %q, still open %v", p.pages, p.open)
	}
}

func TestTheReasonsOfAllAgentsCount(t *testing.T) {
	t.Parallel()
	status := func(agent string, own ...topology.Finding) api.Status {
		return api.Status{Agent: agent, At: time.Unix(1, 0), NATS: api.NATS{Problem: "as " + agent + " sees it"}, AgentFindings: own}
	}
	var got []string
	for _, r := range reasonsOf([]api.Status{status("n1"), status("n2", topology.Finding{Code: "c", Detail: "d", Remedy: "r", Blocking: true})}) {
		got = append(got, r.Text)
	}
	if want := []string{"d (c): r", "events: as n1 sees it"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
