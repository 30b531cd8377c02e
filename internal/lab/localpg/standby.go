package localpg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
)

// StandbyOptions say how a node and its standby are set up. Slots and First need PostgreSQL 17 or later.
type StandbyOptions struct {
	// Slots: the subscriptions to the node have failover slots, and the standby keeps all such slots.
	Slots bool
	// First: no subscriber gets what the standby lacks (synchronized_standby_slots).
	First bool
	// Name tells several standbys of a node apart.
	Name string
	// Direct: it connects to its primary, and not through Link.
	Direct bool
}

// Standby is a physical standby of a node.
type Standby struct {
	*Server
	// Link carries all that it gets from its primary.
	Link    *Proxy
	primary *Server
	// slot is the name of its physical slot, and of its directory within that of its primary.
	slot string
}

// StartStandby gives a node a standby, which has to be closed before the mesh. PostgreSQL does not keep a slot
// on a standby while the slot is older than the standby's WAL: so start it before slots that seldom move are made.
func (m *Mesh) StartStandby(ctx context.Context, node string, o StandbyOptions) (_ *Standby, err error) {
	p := m.Node(node)
	name := cmp.Or(o.Name, "standby")
	b := &Standby{primary: p, slot: name, Server: &Server{opts: p.opts, host: p.host, dir: filepath.Join(p.dir, name)}}
	b.opts.Name += " " + name
	b.Link, err = p.host.cache.startProxy(ctx, p.Addr())
	if err != nil {
		return nil, err
	}
	err = b.copyPrimary(ctx)
	if err == nil && o.Slots {
		err = m.useFailoverSlots(ctx, node)
	}
	if err == nil {
		err = b.follow(ctx, o)
	}
	if err != nil {
		b.Link.Close()
		return nil, errors.Join(fmt.Errorf("the standby of %s: %w", node, err), b.close(ctx))
	}
	return b, nil
}

func (b *Standby) copyPrimary(ctx context.Context) error {
	if err := errors.Join(os.MkdirAll(b.DataDir(), 0o700), os.Chmod(b.dir, 0o711), b.host.acc.own(b.DataDir())); err != nil {
		return err
	}
	if _, err := b.primary.Exec(ctx, `select pg_create_physical_replication_slot($1, true)`, b.slot); err != nil {
		return err
	}
	return b.host.cache.runOn(ctx, b.DataDir(), b.host.inst.program("pg_basebackup"),
		"--dbname", b.primary.DSN(), "--checkpoint=fast", "--wal-method=none", "--no-sync", "--no-manifest")
}

func (b *Standby) follow(ctx context.Context, o StandbyOptions) (err error) {
	b.primary.mu.Lock()
	b.conf = maps.Clone(b.primary.conf)
	b.primary.mu.Unlock()
	b.conf["primary_conninfo"], b.conf["primary_slot_name"] = conninfo(b.Link.Port(), b.opts.Database), b.slot
	if o.Direct {
		b.conf["primary_conninfo"] = b.primary.DSN()
	}
	b.conf["hot_standby_feedback"] = strconv.FormatBool(o.Slots)
	if o.Slots {
		b.conf["sync_replication_slots"] = "on"
	}
	b.lease, err = b.host.cache.leasePort(ctx)
	if err != nil {
		return err
	}
	if err := b.BeStandby(); err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil || !o.First {
		return err
	}
	b.primary.SetConf(waitForStandby, b.slot)
	return b.primary.Reload()
}

const waitForStandby = "synchronized_standby_slots"

// useFailoverSlots changes the subscriptions to a node.
func (m *Mesh) useFailoverSlots(ctx context.Context, node string) error {
	return m.eachNode(ctx, func(ctx context.Context, s *Server) error {
		if s.Name() == node {
			return nil
		}
		alter := "alter subscription " + SubscriptionName(s.Name(), node)
		return s.execEach(ctx, []string{alter + " disable", alter + " set (failover = true)", alter + " enable"})
	})
}

// WaitCaughtUp waits until the standby has all that its primary has written. If it keeps slots, each failover
// slot whose name matches a regular expression would then survive a promotion.
func (b *Standby) WaitCaughtUp(ctx context.Context, slots string) error {
	lsn, err := Value[string](ctx, b.primary, `select pg_current_wal_flush_lsn()::text`)
	for err == nil {
		var lacks []string
		lacks, err = b.lacks(ctx, lsn, slots)
		if err == nil && len(lacks) == 0 {
			return nil
		}
		if err == nil && pause(ctx, 5*poll) != nil {
			err = fmt.Errorf("it lacks %v: %w\n%s", lacks, context.Cause(ctx), b.LogTail(8))
		}
	}
	return fmt.Errorf("%s: %w", b.Name(), err)
}

func (b *Standby) lacks(ctx context.Context, lsn, like string) ([]string, error) {
	// Slots move on only at a record of the running transactions, which a server writes every 15 seconds.
	slots, err := Column[string](ctx, b.primary, `select slot_name::text from pg_replication_slots s, pg_log_standby_snapshot()
		where (to_jsonb(s) ->> 'failover')::bool and slot_name ~ $1`, like)
	if err != nil {
		return nil, err
	}
	return Column[string](ctx, b.Server, `select unnest($1::text[]) where current_setting('sync_replication_slots', true) = 'on'
		except select slot_name::text from pg_replication_slots where not temporary
		union select 'WAL' where pg_last_wal_replay_lsn() < $2::pg_lsn`, slots, lsn)
}

// TakeOver restarts the standby at the address of its primary, which must be down and loses its data. From then
// on it is the node's Server, and waits for Promote.
func (b *Standby) TakeOver(ctx context.Context) error {
	if err := b.Stop(ctx, Fast); err != nil {
		return err
	}
	p := b.primary
	if err := p.replaceData(func(data string) error { return os.Rename(b.DataDir(), data) }); err != nil {
		return fmt.Errorf("replace %s by its standby: %w", p.Name(), err)
	}
	p.mu.Lock()
	delete(p.conf, waitForStandby)
	p.mu.Unlock()
	return p.Start(ctx)
}

// Close ends a standby that has not taken over, and the link in any case.
func (b *Standby) Close() error {
	b.Link.Close()
	return b.Server.Close()
}

// Promote returns when a standby accepts writes.
func (s *Server) Promote(ctx context.Context) error {
	done, err := Value[bool](ctx, s, `select pg_promote()`)
	if err == nil && !done {
		err = fmt.Errorf("%s is still a standby after a minute", s.Name())
	}
	return err
}
