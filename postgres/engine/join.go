package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Link holds the settings with which a subscription reads from its provider.
type Link struct {
	// Name is the subscription's name, and Slot the name of its slot on the provider.
	Name, Slot string
	// ConnInfo may contain a password, and must never be shown.
	ConnInfo     string
	Publications []string
	// Owner is the role that owns the subscription and applies its changes; empty for the
	// role that creates it. Options are further options for CREATE SUBSCRIPTION, such as
	// "binary = true".
	Owner   string
	Options []string
}

// LinkOf returns the settings of the node's subscription to the provider; false if there is none. ConnInfo is empty if
// Healer's role may not read it.
func (e *Engine) LinkOf(ctx context.Context, node, provider string) (Link, bool, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if postgres.Is(err, "no_subscription") {
		return Link{}, false, nil
	}
	l := Link{Name: sub.Name, Slot: sub.Slot, ConnInfo: sub.ConnInfo, Publications: sub.Publications}
	if err != nil {
		return l, false, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || !t.Decodable() {
		return l, err == nil, err
	}
	set, err := settingsOf(ctx, s, sub.ID)
	if err != nil {
		return l, false, err
	}
	l.Owner, l.Options = set.Owner, set.options()
	return l, true, nil
}

// Published returns what the publications of a node send; a missing publication is a
// fault ("no_publication").
func (e *Engine) Published(ctx context.Context, node string, publications []string) ([]Replica, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	if !t.Decodable() {
		return nil, Unsupported(t.Name(), "be used with Healer to add, readmit or rebuild a node", "add the node by hand, as the documentation of "+t.Name()+" describes")
	}
	var there []string
	const sql = `SELECT coalesce(jsonb_agg(pubname), '[]') FROM pg_publication WHERE pubname = ANY ($1)`
	if err := s.JSON(ctx, &there, sql, publications); err != nil {
		return nil, err
	}
	for _, p := range publications {
		if !slices.Contains(there, p) {
			return nil, codes.New("no_publication").On(node).
				Remedyf("on %s: CREATE PUBLICATION %s FOR ..., as on the other nodes", node, postgres.Ident(p)).
				Errorf("there is no publication %q", p)
		}
	}
	lines, err := readPublished(ctx, s, publications)
	return lines.replicas(), err
}

// replicas combines the entries of each table.
func (p published) replicas() (out []Replica) {
	lines := p.byTable()
	for _, l := range p {
		if len(out) > 0 && out[len(out)-1].TableName == l.TableName {
			continue // the entries are sorted by table
		}
		if r, ok := lines[l.TableName].replica(l.TableName); ok {
			out = append(out, r)
		}
	}
	return out
}

// Join creates a disabled subscription, without creating a slot or copying data, and sets its progress to from. The node must
// already have all of the provider's changes up to there. It returns the subscription's OID. If replace is not 0, the
// subscription with that OID is dropped in the same transaction, with any records that Healer had disabled it.
func (e *Engine) Join(ctx context.Context, node string, l Link, from topology.LSN, replace uint32) (id uint32, err error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return 0, err
	}
	create, err := t.Create(l)
	if err != nil {
		return 0, err
	}
	err = besideMigrations(ctx, s, func(tx postgres.Tx) error {
		if replace != 0 {
			if err := dropSubscription(ctx, tx, s, t, replace); err != nil {
				return err
			}
		}
		if t.plugged() != nil {
			return postgres.DDL(ctx, tx, create)
		}
		return secretDDL(ctx, tx, create)
	})
	if err != nil {
		return 0, err
	}
	sub, err := e.named(ctx, s, l.Name)
	if err != nil || from == 0 {
		return sub.ID, err
	}
	// Outside the transaction, because a rollback would not undo it.
	return sub.ID, s.Exec(ctx, "SELECT pg_replication_origin_advance($1, $2::pg_lsn)", sub.Origin, from.String())
}

// besideMigrations runs a transaction that locks all of a provider's tables on the subscriber. It waits for a lock in turns that are
// shorter than the usual deadlock_timeout, so that a client's migration is not the one to fail. It also tries again if a table is
// missing, because the migration that makes or drops it may be on its way to one of the two nodes.
func besideMigrations(ctx context.Context, s *postgres.Server, change func(postgres.Tx) error) error {
	const tries, turn = 15, 100 * time.Millisecond
	briefly := []string{fmt.Sprintf("lock_timeout = %d", turn.Milliseconds())}
	for try := 1; ; try++ {
		err := s.Tx(ctx, briefly, change)
		if try == tries || !postgres.Is(err, "55P03", "40P01", "42P01", "3F000") { // a lock, a deadlock, a missing table or schema
			return err
		}
		if postgres.Pause(ctx, turn) != nil {
			return err
		}
	}
}

// named returns a subscription that has just been created.
func (e *Engine) named(ctx context.Context, s *postgres.Server, name string) (Subscription, error) {
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return Subscription{}, err
	}
	at := slices.IndexFunc(subs, func(sub Subscription) bool { return sub.Name == name })
	if at < 0 {
		return Subscription{}, codes.New("no_subscription").Transient().
			Errorf("%s: subscription %q was dropped by another session just after Healer had created it: try again",
				s.Name(), name)
	}
	return subs[at], nil
}

// Enable enables the subscription with that OID.
func (e *Engine) Enable(ctx context.Context, node string, id uint32) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		now, err := lookup(ctx, tx, t, id)
		if err != nil || now.enabled {
			return err
		}
		return postgres.DDL(ctx, tx, t.Enable(now.name))
	})
}

// Disable disables a subscription without recording that on the server. Other agents re-enable only subscriptions with such a
// record, so only the caller will enable it again. It returns when the subscription can no longer apply anything.
func (e *Engine) Disable(ctx context.Context, node string, id uint32) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		now, err := lookup(ctx, tx, t, id)
		if err != nil || !now.enabled {
			return err
		}
		return postgres.DDL(ctx, tx, t.Disable(now.name))
	})
	if err != nil {
		return err
	}
	if err := e.awaitStop(ctx, s, t, id); err != nil {
		return err
	}
	return t.syncOrigin(ctx, s, id)
}

// secretDDL runs a command that contains a password, without showing its text in pg_stat_activity or pg_stat_statements. With
// pg_stat_statements.track = all that takes the privilege to set track_utility.
func secretDDL(ctx context.Context, tx postgres.Tx, sql string) error {
	_, err := tx.Exec(ctx, `SELECT set_config('healer.command', $1, true), (SELECT set_config(name, 'off', true) FROM pg_settings
		WHERE name = 'pg_stat_statements.track_utility' AND has_parameter_privilege(name, 'SET'))`, sql)
	if err != nil {
		return err
	}
	return postgres.DDL(ctx, tx, "DO $$BEGIN EXECUTE pg_catalog.current_setting('healer.command'); END$$")
}
