package engine

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/postgres"
	"healer/postgres/links"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// readLimit is the timeout for reading all nodes once. A scan reads them twice, and an unresponsive host
	// delays it by this time.
	readLimit = 1500 * time.Millisecond
	// firstAnswer is how long an observation waits to learn the provider of a new subscription: the duration of one scan.
	firstAnswer = 2 * readLimit
	// scanAgain is the initial pause between scans while some subscription's provider is not proved. The pause grows up to
	// scanOften while a provider is entirely unknown, and otherwise up to scanSeldom.
	scanAgain, scanOften, scanSeldom = 250 * time.Millisecond, 5 * time.Second, time.Minute
)

// providers tracks which node each subscription reads from. A scan reads all nodes, and package links derives the providers from
// the result. If that finds no provider, and Healer has disabled the subscription, the server's record of that (the fence mark)
// names the provider that was known then. Otherwise the provider is unknown.
type providers struct {
	servers map[string]*postgres.Server
	read    func(context.Context, *postgres.Server) (reading, error)
	log     *slog.Logger
	ctx     context.Context //nolint:containedctx // the lifetime of the scans, ended by close
	cancel  context.CancelFunc
	scans   sync.WaitGroup

	mu sync.Mutex
	// known holds the proved providers, including those from before a restart. found holds the last scan's result for each
	// subscription, even if it is empty.
	known, found map[string]links.Memory
	fenced       map[string]string
	// nodes are the nodes as of the last scan.
	nodes []links.Node
	// scanning is closed when the current scan ends; nil if there is none.
	scanning chan struct{}
	next     time.Time
	pause    time.Duration
}

func newProviders(servers map[string]*postgres.Server, remembered map[string]string, read func(context.Context, *postgres.Server) (reading, error), log *slog.Logger) *providers {
	ctx, cancel := context.WithCancel(context.Background())
	return &providers{
		servers: servers, read: read, log: log, ctx: ctx, cancel: cancel,
		known: recalled(remembered), found: make(map[string]links.Memory), fenced: make(map[string]string),
	}
}

func (p *providers) close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.scans.Wait()
}

// of returns the provider of a node's subscription, or "" if it is unknown.
func (p *providers) of(node string, s Subscription) string {
	k := key(node, s)
	p.mu.Lock()
	defer p.mu.Unlock()
	if found := p.found[k]; found.Provider != "" {
		return found.Provider
	}
	if was := p.known[k]; was.System != 0 {
		return was.Provider
	}
	return p.fenced[fenceKey(node, s.ID)]
}

// export returns the proved providers, to be stored across restarts. Everything else can be found again.
func (p *providers) export() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return remembered(p.known)
}

// adopt takes the proofs that this agent lacks.
func (p *providers) adopt(proved map[string]links.Memory) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for k, m := range proved {
		node, _, _ := strings.Cut(k, "/")
		if m.System != 0 && p.known[k].System == 0 && p.servers[node] != nil && p.servers[m.Provider] != nil {
			p.known[k] = m
		}
	}
}

// learn records a node's subscriptions, and starts a background scan if one is due. It waits briefly for the providers of new
// subscriptions that are still unknown.
func (p *providers) learn(ctx context.Context, node string, subs []Subscription, fences []topology.Fence) {
	p.note(node, subs, fences)
	p.await(ctx, node, subs)
	p.matchAddresses(node, subs)
	p.mu.Lock()
	due := !time.Now().Before(p.next)
	p.mu.Unlock()
	if due {
		p.scan()
	}
}

// await waits a moment for the providers of subscriptions that no scan has covered yet.
func (p *providers) await(ctx context.Context, node string, subs []Subscription) {
	ctx, cancel := context.WithTimeout(ctx, firstAnswer)
	defer cancel()
	for range 2 { // a running scan may have begun before the subscription existed
		if !p.anyNew(node, subs) {
			return
		}
		select {
		case <-p.scan():
		case <-ctx.Done():
			return
		}
	}
}

// refresh scans again if a provider of the node's subscriptions is unknown, and waits a
// moment for the result.
func (p *providers) refresh(ctx context.Context, node string, subs []Subscription) {
	p.await(ctx, node, subs)
	if !slices.ContainsFunc(subs, func(s Subscription) bool { return p.of(node, s) == "" }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstAnswer)
	defer cancel()
	select {
	case <-p.scan():
	case <-ctx.Done():
	}
}

// matchAddresses falls back on connection strings for subscriptions that no scan has covered in time, as can happen on a busy
// host. The next scan verifies the result.
func (p *providers) matchAddresses(node string, subs []Subscription) {
	if !p.anyNew(node, subs) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := slices.Clone(p.nodes)
	if nodes == nil {
		nodes = p.places()
	}
	for i := range nodes {
		if nodes[i].Name != node {
			continue
		}
		nodes[i].Read, nodes[i].Subscriptions = true, nil
		for _, s := range subs {
			s.Received = 0 // the state of its worker is unknown here
			l := s.link(nil)
			l.Before = p.known[key(node, s)]
			nodes[i].Subscriptions = append(nodes[i].Subscriptions, l)
		}
	}
	answers := links.Match(nodes)
	for _, s := range subs {
		k := key(node, s)
		if _, met := p.found[k]; !met && answers[links.End{Node: node, ID: s.ID}].Provider != "" {
			p.found[k] = links.Memory(answers[links.End{Node: node, ID: s.ID}])
			p.next = time.Now().Add(scanAgain)
		}
	}
}

func (p *providers) anyNew(node string, subs []Subscription) bool {
	for _, s := range subs {
		if p.of(node, s) != "" {
			continue
		}
		p.mu.Lock()
		_, met := p.found[key(node, s)]
		p.mu.Unlock()
		if !met {
			return true
		}
	}
	return false
}

// note records the providers in fence marks, and forgets subscriptions that no longer exist. It keeps a proof until another
// subscription takes its place: a different server may be answering for the node, and when the right one is back with a slot that
// is lost, no session can prove the provider again.
func (p *providers) note(node string, subs []Subscription, fences []topology.Fence) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.fenced, func(k, _ string) bool { return strings.HasPrefix(k, node+"/") })
	for _, f := range fences {
		if m, ok := mark.ParseFence(p.servers[node].Database(), f.Mark); ok {
			p.fenced[fenceKey(node, m.Subscription)] = f.Origin
		}
	}
	here, proved := make(map[string]bool), make(map[string]bool)
	for _, s := range subs {
		if s.ConnInfo == "" {
			return // without the connection string, there is no way to know which entries are stale
		}
		here[key(node, s)] = true
		proved[p.known[key(node, s)].Provider] = true
	}
	gone := func(k string, _ links.Memory) bool { return strings.HasPrefix(k, node+"/") && !here[k] }
	maps.DeleteFunc(p.found, gone)
	maps.DeleteFunc(p.known, func(k string, m links.Memory) bool {
		if !gone(k, m) {
			return false
		}
		redirected := slices.ContainsFunc(subs, func(s Subscription) bool { return strings.HasPrefix(k, keyWithoutAddress(node, s)) })
		return redirected || proved[m.Provider] || p.servers[m.Provider] == nil
	})
}

// scan reads all links in the background, unless a scan is running. The returned channel
// is closed when the scan has ended.
func (p *providers) scan() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.scanning != nil {
		return p.scanning
	}
	done := make(chan struct{})
	if p.ctx.Err() != nil {
		close(done)
		return done
	}
	p.scanning = done
	p.scans.Go(func() {
		nodes, keys := p.survey(p.ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.ctx.Err() == nil {
			p.match(nodes, keys)
		}
		p.scanning = nil
		close(done)
	})
	return done
}

// match stores the result of a scan. A proof replaces an earlier answer.
func (p *providers) match(nodes []links.Node, keys map[links.End]string) {
	for _, n := range nodes {
		for i, s := range n.Subscriptions {
			n.Subscriptions[i].Before = p.known[keys[links.End{Node: n.Name, ID: s.ID}]]
		}
	}
	p.nodes = nodes
	answers, open, limit := links.Match(nodes), false, scanSeldom
	p.pause *= 2
	for end, k := range keys {
		now, was := links.Memory(answers[end]), p.known[k]
		last, met := p.found[k]
		if now.Provider == "" && notRead(nodes, last.Provider) {
			now = last // the earlier result, from when the node could be read
		}
		p.found[k] = now
		if now.Provider == "" {
			limit = scanOften
		}
		if now.System == 0 {
			open = true
			if !met {
				p.pause = 0
			}
			continue
		}
		if was.Provider != "" && was.Provider != now.Provider {
			p.log.Warn("subscription reads from a different node than Healer had assumed", "node", end.Node,
				"subscription", k, "assumed", was.Provider, "found", now.Provider)
		}
		p.known[k] = now
	}
	p.pause = min(max(p.pause, scanAgain), limit)
	if !open {
		p.pause = limit
	}
	p.next = time.Now().Add(p.pause)
}

// notRead reports whether the scan failed to read the named node.
func notRead(nodes []links.Node, name string) bool {
	return slices.ContainsFunc(nodes, func(n links.Node) bool { return n.Name == name && !n.Read })
}
