package hooks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/secretfile"
)

const (
	// maxReasons and maxReason keep a message below the 4,000 characters that Slack shows as one.
	maxReasons, maxReason = 6, 500
	// maxSummary is PagerDuty's limit.
	maxSummary = 1024
	// alertRepeat is how often Alertmanager gets an alert again. It takes one that has not come for its
	// resolve_timeout, five minutes by default, as resolved.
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

// secret is read for each request, so that it may be replaced.
func (s *service) secret() (string, error) {
	if s.SecretFile == "" {
		return "", nil
	}
	word, err := secretfile.ReadWord(s.SecretFile)
	if err != nil || s.Service != config.Slack {
		return word, err
	}
	if u, err := url.Parse(word); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return "", errors.New(s.SecretFile + " has no URL: write that of Slack's incoming webhook into it")
	}
	return word, nil
}

func (s *service) repeat() time.Duration {
	if s.Service == config.Alertmanager {
		return alertRepeat
	}
	return 0
}

func (s *service) tell(ctx context.Context, n notice, now time.Time) error {
	if n.resolved() && n.Was == "" && s.Service != config.PagerDuty {
		return nil // only PagerDuty would keep an incident that all agents have forgotten
	}
	secret, err := s.secret()
	if err != nil {
		return err
	}
	to, header := s.Webhook, http.Header{"Content-Type": {"application/json"}}
	var message any
	switch s.Service {
	case config.Slack:
		to, message = secret, slackMessage(n, now)
	case config.PagerDuty:
		message = pagerDutyEvent(n, secret)
	case config.Alertmanager:
		if message = alerts(n, now); secret != "" {
			header.Set("Authorization", "Bearer "+secret)
		}
	}
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return post(ctx, s.client, to, header, body)
}

// lines are the reasons for people, the worst first.
func (n notice) lines() (out []string) {
	for _, r := range n.Reasons[:min(len(n.Reasons), maxReasons)] {
		out = append(out, shorten(r, maxReason))
	}
	if more := len(n.Reasons) - len(out); more > 0 {
		out = append(out, fmt.Sprintf("and %d more: healer status", more))
	}
	return out
}

func (n notice) title() string { return fmt.Sprintf("PostgreSQL cluster %s is %s", n.Cluster, n.State) }

// slackMessage is plain text. Without the three escapes a row's key could be a link, or mention everybody.
func slackMessage(n notice, now time.Time) any {
	text := n.title() + ":\n• " + strings.Join(n.lines(), "\n• ")
	if n.resolved() {
		text = fmt.Sprintf("Resolved: the incident of PostgreSQL cluster %s is over after %s.", n.Cluster, now.Sub(n.Since).Round(time.Second))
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

// pagerDutyEvent is one of the Events API v2. All of a cluster have one key, so any agent can resolve it.
func pagerDutyEvent(n notice, routingKey string) any {
	event := map[string]any{"routing_key": routingKey, "dedup_key": "healer/" + n.Cluster, "event_action": "resolve"}
	if !n.resolved() {
		event["event_action"], event["client"] = "trigger", "Healer"
		event["payload"] = map[string]any{
			"summary": shorten(n.title()+": "+strings.Join(n.lines(), "; "), maxSummary), "severity": severity(n.State),
			"source": n.Cluster, "component": "postgresql", "timestamp": n.Since.UTC(), "custom_details": map[string]any{"reasons": n.lines()},
		}
	}
	return event
}

// alerts are for Alertmanager's API v2. Labels identify an alert, so one of another severity is ended.
func alerts(n notice, now time.Time) (out []map[string]any) {
	alert := func(s api.State) map[string]any {
		return map[string]any{
			"labels": map[string]string{"alertname": "HealerIncident", "cluster": n.Cluster, "severity": severity(s)}, "startsAt": n.Since.UTC(),
		}
	}
	if rank(n.Was) > 0 && n.Was != n.State {
		ended := alert(n.Was)
		if ended["endsAt"] = now.UTC(); now.Before(n.Since) { // by the clock of another agent
			ended["endsAt"] = n.Since.UTC()
		}
		out = append(out, ended)
	}
	if !n.resolved() {
		firing := alert(n.State)
		firing["annotations"] = map[string]string{"summary": n.title(), "description": strings.Join(n.lines(), "\n")}
		out = append(out, firing)
	}
	return out
}
