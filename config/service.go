package config

import (
	"cmp"
	"time"
)

// Service is one that a hook tells of incidents, in place of passing on events.
type Service string

// The services.
const (
	Slack        Service = "slack"
	PagerDuty    Service = "pagerduty"
	Alertmanager Service = "alertmanager"
)

const (
	pagerDutyURL = "https://events.pagerduty.com/v2/enqueue"
	// defaultHookAfter lets agents heal what they can before anybody is told.
	defaultHookAfter = 30 * time.Second
)

// serviceHook checks a hook that names a service, and fills in its defaults.
func (v value) serviceHook(h *Hook) {
	for _, key := range []string{"on", "exec"} {
		if v.has(key) {
			v.r.problem(v.path+"."+key, "cannot be combined with service", "remove it: a service is notified of incidents, not of single events")
		}
	}
	missing := func(key, remedy string) {
		if !v.r.sets[v.path+"."+key] {
			v.r.report(v.r.at[v.path], v.path+"."+key, "is missing", remedy)
		}
	}
	switch h.Service {
	case Slack:
		missing("secret_file", "name a file with the URL of Slack's incoming webhook, such as /etc/healer/slack.url")
		if v.has("webhook") {
			v.r.problem(v.path+".webhook", "must not be set for Slack, whose URL is a secret", "write the URL into the file that secret_file names")
		}
	case PagerDuty:
		missing("secret_file", "name a file with the integration key, such as /etc/healer/pagerduty.key")
		h.Webhook = cmp.Or(h.Webhook, pagerDutyURL)
	case Alertmanager:
		missing("webhook", "give the URL of its alerts, such as http://alertmanager:9093/api/v2/alerts")
	}
	h.From, h.After = cmp.Or(h.From, "degraded"), cmp.Or(h.After, defaultHookAfter)
}

func (v value) has(key string) bool {
	_, ok := v.r.at[v.path+"."+key]
	return ok
}
