// Package hooks runs the hooks that operators have configured: programs, webhooks and alerting services.
//
// Programs and webhooks run at events. For each event, one of the agents runs the hook; see natsbus.Client.Share. A hook may
// run more than once for the same event, and can detect that by the event's id. Nothing waits for a hook, and a failure only
// shows in that hook's counters.
//
// A hook for an alerting service (Slack, PagerDuty, Alertmanager) is driven by the agents' statuses instead of events, and so
// needs no NATS. One incident lasts for as long as the cluster is unhealthy, however many events occur. A cause that appears
// later gets its own alert, because a service does not notify again for an alert that is already open.
package hooks
