package engine

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"

	"healer/postgres"
	"healer/postgres/links"
	"healer/topology"
)

// reading is one node's view of its links: its subscriptions, and the slots from which other nodes read.
type reading struct {
	System        uint64         `json:"system_id,string"`
	Self          uint32         `json:"self"`
	Flushed       topology.LSN   `json:"flushed"`
	Slots         []links.Slot   `json:"slots"`
	Subscriptions []Subscription `json:"subscriptions"`
}

// linksSQL returns the query for a reading. It ignores slots whose output plugin is not the mesh's, because no
// subscription uses them.
func (t nodeDialect) linksSQL() string {
	return `SELECT jsonb_build_object(
	'system_id', (SELECT system_identifier::text FROM pg_control_system()),
	'self', ` + t.self() + `,
	'flushed', CASE WHEN pg_is_in_recovery()
		THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END,
	'slots', (SELECT coalesce(jsonb_agg(jsonb_build_object(
			'name', s.slot_name, 'active', s.active, 'application', coalesce(r.application_name, ''),
			'written', coalesce(r.write_lsn, '0/0'), 'sent', coalesce(r.sent_lsn, '0/0'))), '[]')
		FROM pg_replication_slots s LEFT JOIN pg_stat_replication r ON r.pid = s.active_pid
		WHERE s.slot_type = 'logical' AND s.database = current_database() AND s.plugin = ` + postgres.Literal(t.output()) + `),
	'subscriptions', ` + t.Subscriptions(t.grants) + `)`
}

func (e *Engine) readLinks(ctx context.Context, s *postgres.Server) (reading, error) {
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return reading{}, err
	}
	var r reading
	err = s.JSON(ctx, &r, t.linksSQL())
	return r, err
}

// survey reads all nodes twice, and starts the second round only after the first has finished everywhere. A worker's received
// LSN thus lies between its provider's LSNs in the two rounds. It also returns the key of each subscription.
func (p *providers) survey(ctx context.Context) ([]links.Node, map[links.End]string) {
	nodes, keys := p.places(), make(map[links.End]string)
	first := p.readAll(ctx, slices.Sorted(maps.Keys(p.servers)))
	second := p.readAll(ctx, slices.Sorted(maps.Keys(first)))
	for i := range nodes {
		name := nodes[i].Name
		now, ok := second[name]
		if !ok {
			continue
		}
		nodes[i].Read, nodes[i].System, nodes[i].ID, nodes[i].Flushed = true, now.System, now.Self, now.Flushed
		nodes[i].Slots = slotsOf(first[name], now)
		for _, s := range first[name].Subscriptions {
			keys[links.End{Node: name, ID: s.ID}] = key(name, s)
			if s.outwaitedSender(second) {
				s.Received = 0 // as without a worker, or it would seem to read from outside the cluster
			}
			nodes[i].Subscriptions = append(nodes[i].Subscriptions, s.link(now.Subscriptions))
		}
	}
	return nodes, keys
}

// outwaitedSender reports whether the apply worker is held up in a transaction, and no node sends to it any more. A worker that waits
// for a lock does not answer its walsender, and does not notice when that exits after wal_sender_timeout.
func (s Subscription) outwaitedSender(nodes map[string]reading) bool {
	for _, n := range nodes {
		if slices.ContainsFunc(n.Slots, func(slot links.Slot) bool { return slot.Name == s.Slot && slot.Active }) {
			return false
		}
	}
	return slices.ContainsFunc(s.Workers, func(w Worker) bool { return w.Leader && w.Open && w.Quiet >= quietFor })
}

// places returns the configured nodes with only their names and addresses.
func (p *providers) places() []links.Node {
	var nodes []links.Node
	for _, name := range slices.Sorted(maps.Keys(p.servers)) {
		at := p.servers[name].Endpoint()
		nodes = append(nodes, links.Node{Name: name, Place: links.Place{
			Host: at.Host, Port: strconv.Itoa(int(at.Port)), Database: at.Database,
		}})
	}
	return nodes
}

// slotsOf returns the slots of the first reading, with the LSN that their walsenders had sent by the second.
func slotsOf(first, second reading) []links.Slot {
	out := slices.Clone(first.Slots)
	for i := range out {
		out[i].Sent = 0
		for _, later := range second.Slots {
			if later.Name == out[i].Name {
				out[i].Sent = later.Sent
			}
		}
	}
	return out
}

// link converts the subscription for package links, with what a later reading shows.
func (s Subscription) link(later []Subscription) links.Subscription {
	out := links.Subscription{
		ID: s.ID, Name: s.Name, Slot: s.Slot, ConnInfo: s.ConnInfo, Peer: s.Peer,
		Hidden: s.ConnInfo == "", Progress: s.Progress, Received: s.Received,
	}
	for _, l := range later {
		if l.ID == s.ID {
			out.Later = l.Received
		}
	}
	return out
}

func (p *providers) readAll(ctx context.Context, names []string) map[string]reading {
	return readNodes(ctx, p.log, names, func(ctx context.Context, name string) (reading, error) { return p.read(ctx, p.servers[name]) })
}

// readNodes reads nodes in parallel. Nodes that do not answer are left out.
func readNodes[T any](ctx context.Context, log *slog.Logger, names []string, read func(ctx context.Context, name string) (T, error)) map[string]T {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	out := make(map[string]T)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, name := range names {
		wg.Go(func() {
			r, err := read(ctx, name)
			if err != nil {
				log.Debug("cannot read the node", "node", name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			out[name] = r
		})
	}
	wg.Wait()
	return out
}
