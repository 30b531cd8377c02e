// Package hooks runs operators' hooks at events: programs, and requests to webhooks.
//
// One of the agents runs each hook of an event: see natsbus.Client.Share. A hook may be run again
// for the same event, which it recognises by the id. Nothing waits for a hook, and a failure
// changes only the hook's own figures.
//
// A hook with a service follows the agents' statuses instead of events, and so needs no NATS. An
// incident lasts while the cluster is not healthy, however many events that makes. Causes that come later
// are alerts of their own, because a service keeps quiet about one that it knows.
package hooks
