package discover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/topology"
)

// mesh is the result of a walk.
type mesh struct {
	// nodes are the servers that read from each other, sorted by host and port.
	nodes []*node
	notes []string
}

// node is one server of the walk.
type node struct {
	server
	// dsn is its connection string, including secrets; ways are all addresses in the subscriptions
	// to it.
	dsn   conninfo.Params
	ways  map[string]*way
	reads []link
}

// way is an address at which some subscriptions expect a server.
type way struct {
	dsn   conninfo.Params
	count int
}

// link is a subscription and its provider. During the walk that is the server to which dsn led from
// here, or why it could not be read.
type link struct {
	subscription
	from *node
	dsn  conninfo.Params
	err  error
}

// walk follows the subscriptions from one server to the others.
type walk struct {
	// given is the connection string that was given, completed from the environment.
	given conninfo.Params
	// ignored are subscriptions that are not followed.
	ignored []string
	reader  func(context.Context, conninfo.Params) (server, error)
	seen    []*node
	// failed has the error for each address that could not be read; none is tried twice.
	failed map[string]error
	notes  []string
}

// find walks the mesh from the server at the given connection string.
func (w *walk) find(ctx context.Context) (mesh, error) {
	w.failed = map[string]error{}
	start, err := w.visit(ctx, w.given.ToPrimary())
	if err != nil {
		return mesh{}, prefixed("the server of --dsn", err)
	}
	w.given = w.given.With("user", cmp.Or(w.given.Get("user"), start.Role))
	if w.given.Get("service") == "" {
		start.dsn = start.dsn.With("user", start.Role)
	}
	for looked := 0; looked < len(w.seen); { // w.seen grows meanwhile
		if err := w.follow(ctx, w.seen[looked]); err != nil {
			return mesh{}, err
		}
		looked++
	}
	if err := w.settle(ctx); err != nil {
		return mesh{}, err
	}
	nodes := w.mutual(start)
	if len(nodes) < 2 && !w.single(start) {
		return mesh{}, w.alone(start)
	}
	for _, n := range nodes {
		if n != start || servers(n.usual()) > servers(n.dsn) {
			n.dsn = n.usual()
		}
	}
	w.strangers(nodes)
	slices.SortFunc(nodes, func(a, b *node) int { return strings.Compare(a.order(), b.order()) })
	return mesh{nodes, w.notes}, nil
}

// visitOnce is visit, except for addresses that have failed before.
func (w *walk) visitOnce(ctx context.Context, dsn conninfo.Params) (*node, error) {
	at := address(dsn)
	if err := w.failed[at]; err != nil {
		return nil, err
	}
	n, err := w.visit(ctx, dsn)
	if err != nil {
		w.failed[at] = err
	}
	return n, err
}

// visit reads a server, and recognises one that was read before.
func (w *walk) visit(ctx context.Context, dsn conninfo.Params) (*node, error) {
	s, err := w.reader(ctx, dsn)
	if err != nil {
		return nil, err
	}
	for _, n := range w.seen {
		if n.identity == s.identity {
			return n, nil
		}
	}
	n := &node{server: s, dsn: dsn.Named(s.Database), ways: map[string]*way{}}
	w.seen = append(w.seen, n)
	return n, nil
}

// follow visits the providers of a server's subscriptions.
func (w *walk) follow(ctx context.Context, n *node) error {
	for _, sub := range n.Subscriptions {
		if slices.Contains(w.ignored, sub.Name) {
			w.note("subscription %s on %s was skipped because of --ignore", sub.Name, n.where())
			continue
		}
		if sub.Origin != "none" {
			mend := "ALTER SUBSCRIPTION " + postgres.Ident(sub.Name) + " SET (origin = none)"
			if n.engine() != config.EngineNative {
				mend = "create it again with forward_origins := '{}'"
			}
			w.note("subscription %s on %s does not count, because it also receives changes that its publisher got from other nodes (to make it count: %s)", sub.Name, n.where(), mend)
			continue
		}
		info, err := conninfo.ParseStored(sub.ConnInfo)
		if err != nil {
			return prefixed(fmt.Sprintf("subscription %s on %s: its connection string cannot be read", sub.Name, n.where()), err)
		}
		dsn := w.given.Peer(info, n.host())
		far, err := w.visitOnce(ctx, dsn)
		if err == nil {
			dsn = dsn.Named(far.Database)
		}
		n.reads = append(n.reads, link{sub, far, dsn, err})
		if !sub.Enabled {
			w.note("subscription %s on %s is disabled", sub.Name, n.where())
		}
	}
	return nil
}

// unreached is the error for a provider that cannot be read: without it, the file would lack a
// node.
func (w *walk) unreached(n *node, sub subscription, dsn conninfo.Params, err error) error {
	role := cmp.Or(w.given.Get("user"), "the same role")
	hint := fmt.Sprintf("%s must be able to connect to it from this host, with the password from a passfile (or, for init only, PGPASSWORD); if it is not a node of the mesh, use --ignore %s",
		role, sub.Name)
	var f *topology.Fault
	if errors.As(err, &f) && f.Hint != "" {
		hint = f.Hint + "; if it is not a node of the mesh, use --ignore " + sub.Name
	}
	return codes.New("node_unreadable").Remedy(hint).
		Errorf("cannot query the server at %s, the publisher of subscription %s on %s: %s",
			address(dsn), sub.Name, n.where(), plain(err))
}

// mutual are the servers that read from start, directly or through others, and from which start
// reads. The others are noted.
func (w *walk) mutual(start *node) (nodes []*node) {
	from := reach(start, func(n *node) (out []*node) {
		for _, l := range n.reads {
			out = append(out, l.from)
		}
		return out
	})
	to := reach(start, func(n *node) (out []*node) {
		for _, other := range w.seen {
			if slices.ContainsFunc(other.reads, func(l link) bool { return l.from == n }) {
				out = append(out, other)
			}
		}
		return out
	})
	for _, n := range w.seen {
		if from[n] && to[n] {
			nodes = append(nodes, n)
			continue
		}
		w.note("%s publishes to the mesh but does not subscribe to it, so it was left out of the configuration file", n.where())
	}
	return nodes
}

func reach(start *node, next func(*node) []*node) map[*node]bool {
	met, todo := map[*node]bool{start: true}, []*node{start}
	for len(todo) > 0 {
		n := todo[0]
		todo = todo[1:]
		for _, m := range next(n) {
			if !met[m] {
				met[m] = true
				todo = append(todo, m)
			}
		}
	}
	return met
}

// single reports whether a mesh can grow from the server. One that replicates in another way is more likely a
// mistake, unless --ignore says otherwise.
func (w *walk) single(n *node) bool {
	return len(n.Engines) == 0 && !slices.ContainsFunc(n.Subscriptions, func(s subscription) bool { return !slices.Contains(w.ignored, s.Name) })
}

// alone is the error for a server that replicates, but not in a mesh.
func (w *walk) alone(start *node) error {
	f := codes.New("no_mesh").Errorf("%s does not replicate in both directions with any other server", start.where())
	if start.engine() == config.EngineNative && len(start.Engines) > 0 {
		f.Code, f.Hint = "engine_unfit", "this release supports PostgreSQL's built-in logical replication, pglogical and Spock"
		f.Err = fmt.Errorf("%s has no built-in subscriptions, and uses the unsupported extension %s", start.where(), strings.Join(start.Engines, ", "))
	}
	if len(w.notes) > 0 {
		f.Err = fmt.Errorf("%w\n  %s", f.Err, strings.Join(w.notes, "\n  "))
	}
	return f
}

// strangers notes slots whose reader is not in the file, and missing links.
func (w *walk) strangers(nodes []*node) {
	for _, n := range nodes {
		fed := map[string]bool{}
		for _, other := range nodes {
			linked := false
			for _, l := range other.reads {
				if l.from == n {
					fed[l.Slot], linked = true, true
				}
			}
			if other != n && !linked {
				w.note("%s has no subscription to %s: see healer doctor", other.where(), n.where())
			}
		}
		for _, s := range n.Slots {
			if !fed[s.Name] && !s.ours() {
				w.note("slot %s on %s does not belong to any node in the configuration file%s", s.Name, n.where(), s.reader())
			}
		}
	}
}

// ours reports whether the name is like topology.RecoverySlotName or topology.HistorySlotName.
func (s slot) ours() bool {
	return strings.HasPrefix(s.Name, "spock_") || strings.HasPrefix(s.Name, "healer_") && strings.HasSuffix(s.Name, "_h")
}

func (s slot) reader() string {
	switch {
	case s.Client != "":
		return fmt.Sprintf(", but %s at %s", cmp.Or(s.Application, "somebody"), s.Client)
	case s.Application != "":
		return ", but " + s.Application
	}
	return ": nobody reads it now"
}

func (w *walk) note(format string, args ...any) {
	if n := fmt.Sprintf(format, args...); !slices.Contains(w.notes, n) {
		w.notes = append(w.notes, n)
	}
}

// met counts a subscription that expects the server at this address.
func (n *node) met(dsn conninfo.Params) {
	at := address(dsn)
	if n.ways[at] == nil {
		n.ways[at] = &way{dsn: dsn}
	}
	n.ways[at].count++
}

// usual is the address with the most standbys, and then the one that most subscriptions have; if all of these
// lead elsewhere from here, the one at which it was found.
func (n *node) usual() conninfo.Params {
	if len(n.ways) == 0 {
		return n.dsn
	}
	best := ""
	for at, w := range n.ways {
		if best == "" || cmp.Or(servers(w.dsn)-servers(n.ways[best].dsn), w.count-n.ways[best].count, strings.Compare(best, at)) > 0 {
			best = at
		}
	}
	return n.ways[best].dsn
}

// servers is how many hosts a connection string has.
func servers(p conninfo.Params) int { return strings.Count(p.Host(), ",") + 1 }

// first is the first of a list of hosts or ports.
func first(list string) string { return strings.Split(list, ",")[0] }

// host is the first host that the connection string leads to, also through a service file.
func (n *node) host() string {
	if h := n.dsn.Host(); h != "" || n.dsn.Get("service") == "" {
		return first(h)
	}
	at, err := postgres.ParseEndpoint(n.dsn.String())
	if err != nil {
		return "" // it was used to connect, so it can be read
	}
	return at.Host
}

// where identifies a server that has no name yet.
func (n *node) where() string { return address(n.dsn) }

// order sorts servers by host and port, 5432 before 15432.
func (n *node) order() string {
	return fmt.Sprintf("%s %6s %s", n.host(), first(port(n.dsn)), n.Database)
}

func port(p conninfo.Params) string { return cmp.Or(p.Get("port"), "5432") }

// address is a connection string's address, without secrets.
func address(p conninfo.Params) string {
	if s := p.Get("service"); s != "" && p.Host() == "" {
		return "service " + s
	}
	hosts, ports := strings.Split(p.Host(), ","), strings.Split(port(p), ",")
	for i, h := range hosts {
		hosts[i] = net.JoinHostPort(cmp.Or(h, "localhost"), cmp.Or(ports[min(i, len(ports)-1)], "5432"))
	}
	return strings.Join(hosts, ",") + "/" + p.Get("dbname")
}

// prefixed adds context to an error, and keeps its remedy.
func prefixed(what string, err error) error {
	var f *topology.Fault
	if errors.As(err, &f) {
		c := *f
		c.Node, c.Err = "", fmt.Errorf("%s: %s", what, plain(err))
		return &c
	}
	return fmt.Errorf("%s: %w", what, err)
}

// plain is an error without its hint, which is shown separately.
func plain(err error) string {
	var f *topology.Fault
	if errors.As(err, &f) && f.Err != nil {
		return f.Err.Error()
	}
	return err.Error()
}
