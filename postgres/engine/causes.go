package engine

import (
	"context"
	"fmt"

	"healer/internal/text/remedy"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/topology"
)

// Redirected is a Dialect that can give a subscription another connection string.
type Redirected interface {
	// Redirect returns the SQL that sets the connection string of the named subscription to dsn.
	Redirect(name, dsn string) string
}

// LockCause describes the lock that a process on the node is waiting for, and its holder. It returns false if the process is
// not waiting for a lock.
func (e *Engine) LockCause(ctx context.Context, node string, pid int) (topology.Cause, bool) {
	s, err := e.server(node)
	if err != nil {
		return topology.Cause{}, false
	}
	return s.LockCause(ctx, pid)
}

// LoginCause explains why the provider rejects the connection of the node's subscription. It returns false if
// there is no sign of that.
func (e *Engine) LoginCause(ctx context.Context, node, provider string) (topology.Cause, bool) {
	l, err := e.linkEnds(ctx, node, provider)
	if err != nil {
		return topology.Cause{}, false
	}
	var full bool
	if l.from.JSON(ctx, &full, sendersFullSQL) == nil && full {
		return topology.Cause{
			Kind: topology.CauseNoWorker, Detail: provider + " has no free walsender for the subscription",
			Remedy: "raise max_wal_senders on " + provider + ", and restart the server",
		}, true
	}
	info, err := conninfo.ParseStored(l.sub.ConnInfo)
	if err != nil || info.Get("user") == "" {
		return topology.Cause{}, false
	}
	why, fix := l.from.RefusesLogin(ctx, info)
	if why == "" {
		return topology.Cause{}, false
	}
	c := topology.Cause{Kind: topology.CauseLogin, Detail: fmt.Sprintf("role %q cannot log in to %s: %s", info.Get("user"), provider, why)}
	if d, ok := l.dialect.(Redirected); fix != "" {
		c.Remedy = "on " + provider + ": " + remedy.Local(l.dialect.Name(), fix)
	} else if ok {
		c.Remedy = "fill in the password, and run on " + node + ": " + d.Redirect(l.sub.Name, withPlaceholders(info).String())
	}
	return c, true
}

const sendersFullSQL = `SELECT to_jsonb(count(*) >= current_setting('max_wal_senders')::int) FROM pg_stat_activity WHERE backend_type = 'walsender'`

// withPlaceholders replaces the secrets in a connection string with placeholders for an operator to fill in.
func withPlaceholders(info conninfo.Params) conninfo.Params {
	for _, key := range conninfo.Secrets() {
		if info.Get(key) != "" {
			info = info.With(key, "AS_BEFORE")
		}
	}
	return info.With("password", "NEW_PASSWORD")
}

// linkEnds holds the two servers of a link, and its subscription.
type linkEnds struct {
	from, to *postgres.Server
	dialect  Dialect
	sub      Subscription
}

func (e *Engine) linkEnds(ctx context.Context, node, provider string) (l linkEnds, err error) {
	l.to, l.sub, err = e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return l, err
	}
	from, t, err := e.at(ctx, provider)
	l.from, l.dialect = from, t.Dialect
	return l, err
}
