package discover

import (
	"context"
	"fmt"
	"strings"

	"healer/postgres/conninfo"
	"healer/postgres/links"
	"healer/topology"
)

// settle decides which server each subscription reads from. Matching catalogs at both ends count
// more than where the connection string led from here: an address that is local to the subscriber's
// host, such as a tunnel, may lead to another server.
func (w *walk) settle(ctx context.Context) error {
	proved := w.proved(ctx)
	for _, n := range w.seen {
		for i := range n.reads {
			l := &n.reads[i]
			if from := proved[links.End{Node: n.id(), ID: l.ID}]; from != nil {
				if from == l.from {
					from.met(l.dsn)
				}
				l.from = from
				continue
			}
			if l.err == nil && l.local() && !l.from.has(l.Slot) {
				l.err = &topology.Fault{
					Hint: "change the subscription's host to an address that means the same server on every host, with ALTER SUBSCRIPTION ... CONNECTION",
					Err:  fmt.Errorf("the subscription's host is a local address, which from this machine leads to a different server: that one has no replication slot %q", l.Slot),
				}
			}
			if l.err != nil {
				return w.unreached(n, l.subscription, l.dsn, l.err)
			}
			l.from.met(l.dsn)
		}
	}
	return nil
}

// proved reads all servers again, and returns the links for which both ends agree.
func (w *walk) proved(ctx context.Context) map[links.End]*node {
	nodes, byID := make([]links.Node, 0, len(w.seen)), map[string]*node{}
	for _, n := range w.seen {
		byID[n.id()] = n
		now, err := w.reader(ctx, n.dsn)
		if err != nil || now.identity != n.identity {
			continue
		}
		nodes = append(nodes, n.ends(now))
	}
	out := map[links.End]*node{}
	for end, a := range links.Match(nodes) {
		out[end] = byID[a.Provider]
	}
	return out
}

// id is unique among the servers found.
func (n *node) id() string { return strings.Join([]string{n.SystemID, n.StartedAt, n.Database}, "/") }

// ends is the server in the form of package links, with a later reading of it.
func (n *node) ends(now server) links.Node {
	out := links.Node{Name: n.id(), Read: true, System: 1, ID: n.Self}
	for _, s := range n.Slots {
		l := links.Slot{Name: s.Name, Active: s.Application != "", Application: s.Application, Written: s.Written}
		for _, later := range now.Slots {
			if later.Name == s.Name {
				l.Sent = later.Sent
			}
		}
		out.Slots = append(out.Slots, l)
	}
	for _, s := range n.Subscriptions {
		sub := links.Subscription{ID: s.ID, Name: s.Name, Slot: s.Slot, ConnInfo: s.ConnInfo, Peer: s.Peer, Received: s.Received}
		for _, later := range now.Subscriptions {
			if later.ID == s.ID {
				sub.Later = later.Received
			}
		}
		out.Subscriptions = append(out.Subscriptions, sub)
	}
	return out
}

// local reports whether the connection string leads to the subscriber's own host.
func (l link) local() bool {
	info, _ := conninfo.ParseStored(l.ConnInfo) // it was read before
	return info.Get("hostaddr") == "" && info.Get("service") == "" && conninfo.Local(info.Get("host"))
}
