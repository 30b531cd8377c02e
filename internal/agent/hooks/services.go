package hooks

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/file/secretfile"
)

const (
	// maxReasons, maxReason and maxRemedy keep a message below the 4,000 characters that Slack shows as one.
	maxReasons, maxReason, maxRemedy = 5, 450, 300
	// maxSummary is the greatest length that PagerDuty accepts for an alert's summary.
	maxSummary = 1024
	// alertRepeat is how often open alerts are sent to Alertmanager again. It considers an alert resolved if it has not
	// received it within resolve_timeout, five minutes by default.
	alertRepeat = time.Minute
)

// service posts notices in the form that Slack, PagerDuty or Alertmanager documents.
type service struct {
	config.Hook
	client *http.Client
}

func newService(c config.Hook) (*service, error) {
	s := &service{Hook: c, client: newClient()}
	_, err := s.secret()
	return s, err
}

// secret reads the secret from its file. That happens for each request, so the file can be replaced at any time.
func (s *service) secret() (string, error) {
	if s.SecretFile == "" {
		return "", nil
	}
	word, err := secretfile.ReadWord(s.SecretFile)
	if err != nil || s.Service != config.Slack {
		return word, err
	}
	if u, err := url.Parse(word); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return "", errors.New(s.SecretFile + " contains no http or https URL: write the URL of the Slack incoming webhook into it")
	}
	return word, nil
}

func (s *service) repeat() time.Duration {
	if s.Service == config.Alertmanager {
		return alertRepeat
	}
	return 0
}

func (s *service) send(ctx context.Context, n notice, now time.Time) error {
	secret, err := s.secret()
	if err != nil {
		return err
	}
	to, header := s.Webhook, http.Header{"Content-Type": {"application/json"}}
	var messages []any
	switch {
	case s.Service == config.PagerDuty:
		messages = pagerDutyEvents(n, secret)
	case len(n.Open)+len(n.Ended) == 0: // nothing to send: only PagerDuty keeps forgotten incidents open
	case s.Service == config.Slack:
		to, messages = secret, []any{slackMessage(n, now)}
	default:
		messages = []any{alerts(n, now)}
		if secret != "" {
			header.Set("Authorization", "Bearer "+secret)
		}
	}
	for _, message := range messages {
		body, err := json.Marshal(message)
		if err == nil {
			err = post(ctx, s.client, to, header, body)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lines formats the reasons for people to read. The reasons of the given alert come first. Within each group, one reason for
// each cause comes before the rest, preferably one with a remedy.
func (n notice) lines(a api.Alert) (out []string) {
	lead := map[string]api.Reason{}
	for _, r := range n.Reasons {
		if first, known := lead[causeOf(r)]; !known || first.Remedy == "" && r.Remedy != "" {
			lead[causeOf(r)] = r
		}
	}
	place := func(r api.Reason) (p int) {
		if !slices.Contains(a.Causes, causeOf(r)) {
			p += 2
		}
		if lead[causeOf(r)] != r {
			p++
		}
		return p
	}
	reasons := slices.SortedStableFunc(slices.Values(n.Reasons), func(a, b api.Reason) int { return cmp.Compare(place(a), place(b)) })
	for _, r := range reasons[:min(len(reasons), maxReasons)] {
		line := shorten(r.Text, maxReason)
		if r.Remedy != "" {
			line += ". Remedy: " + shorten(r.Remedy, maxRemedy)
		}
		out = append(out, line)
	}
	if more := len(reasons) - len(out); more > 0 {
		out = append(out, fmt.Sprintf("and %d more: healer status", more))
	}
	return out
}

func (n notice) title(s api.State) string {
	return fmt.Sprintf("PostgreSQL cluster %s is %s", n.Cluster, s)
}

// slackMessage builds a plain-text message. It escapes &, < and >, because otherwise a row's key could become a link or mention
// a whole channel.
func slackMessage(n notice, now time.Time) any {
	text := fmt.Sprintf("Resolved: the incident of PostgreSQL cluster %s is over after %s.", n.Cluster, now.Sub(n.Since).Round(time.Second))
	if !n.resolved() {
		head, latest := n.title(n.Reasons[0].State), n.Open[len(n.Open)-1]
		switch {
		case len(n.Raised) == 0:
			head = "Partly resolved: " + head
		case latest.Name != "":
			head += ", for a new reason"
		}
		text = head + ":\n• " + strings.Join(n.lines(latest), "\n• ")
	}
	return map[string]any{
		"text":   strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(text),
		"mrkdwn": false, "unfurl_links": false, "unfurl_media": false,
	}
}

func severity(s api.State) string {
	if s == api.Critical {
		return "critical"
	}
	return "warning"
}

// pagerDutyEvents builds the events for PagerDuty's Events API v2. Each alert has its own dedup_key, because PagerDuty pages
// nobody for a key that is already open.
func pagerDutyEvents(n notice, routingKey string) (out []any) {
	event := func(a api.Alert, action string) map[string]any {
		return map[string]any{"routing_key": routingKey, "dedup_key": strings.TrimSuffix("healer/"+n.Cluster+"/"+a.Name, "/"), "event_action": action}
	}
	for _, a := range n.Raised {
		trigger, lines := event(a, "trigger"), n.lines(a)
		trigger["client"], trigger["payload"] = "Healer", map[string]any{
			"summary": shorten(n.title(a.State)+": "+strings.Join(lines, "; "), maxSummary), "severity": severity(a.State),
			"source": n.Cluster, "component": "postgresql", "timestamp": a.Since.UTC(), "custom_details": map[string]any{"reasons": lines},
		}
		out = append(out, trigger)
	}
	for _, a := range n.Ended {
		out = append(out, event(a, "resolve"))
	}
	if len(n.Open)+len(n.Ended) == 0 { // an agent may have left an incident open without the others knowing
		out = append(out, event(api.Alert{}, "resolve"))
	}
	return out
}

// alerts builds the request body for Alertmanager's API v2, in which the labels identify an alert.
func alerts(n notice, now time.Time) (out []map[string]any) {
	alert := func(a api.Alert) map[string]any {
		labels := map[string]string{"alertname": "HealerIncident", "cluster": n.Cluster, "severity": severity(a.State)}
		if a.Name != "" {
			labels["since"] = a.Name
		}
		return map[string]any{"labels": labels, "startsAt": a.Since.UTC()}
	}
	for _, a := range n.Ended {
		ended := alert(a)
		ended["endsAt"] = now.UTC()
		if now.Before(a.Since) { // a.Since may come from another agent's clock
			ended["endsAt"] = a.Since.UTC()
		}
		out = append(out, ended)
	}
	for _, a := range n.Open {
		firing := alert(a)
		firing["annotations"] = map[string]string{"summary": n.title(a.State), "description": strings.Join(n.lines(a), "\n")}
		out = append(out, firing)
	}
	return out
}
