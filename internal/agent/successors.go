package agent

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/roles"
	"healer/internal/data/sequences"
	"healer/internal/primary/election"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/topology"
)

const (
	// The primary's roles are read every rolesEvery. Those of another node are read when they have changed, and every rolesAgain.
	rolesEvery, rolesAgain = time.Second, 10 * time.Second
	// rolesPatience is how long nodes may differ unreported, as they do while a script goes from one to the next.
	rolesPatience = 15 * time.Second
	// inheritLimit is how long clients wait while the next primary gets the latest roles.
	inheritLimit = 2 * time.Second
)

// successors prepares the other nodes with what replication does not bring, while this node is the primary.
type successors struct {
	*observer
	view  func() election.View
	roles roles.Mesh

	// heir is set by the last takeover.
	heir atomic.Pointer[roles.Heir]

	// The rest is used only by followRoles. led is the last reading of the own roles.
	led   roles.State
	own   failures
	peers map[string]*successor
}

type successor struct {
	comparedAt time.Time
	// differences are those of its roles. It has had none at alikeAt.
	differences []roles.Change
	alikeAt     time.Time
	failures
}

// failures is a series of failed attempts to read or change a node's roles. It keeps the first error, so that the status does not
// change with each attempt.
type failures struct {
	first error
	since time.Time
}

// note adds the result of an attempt, and returns the finding once the series has lasted.
func (f *failures) note(log *slog.Logger, node string, err error) []topology.Finding {
	switch {
	case err == nil:
		*f = failures{}
	case f.first == nil:
		*f = failures{first: err, since: time.Now()}
		log.Warn("cannot compare or copy database roles between the nodes", "node", node, "error", err)
	case time.Since(f.since) >= rolesPatience:
		return []topology.Finding{roles.Failure(node, f.first)}
	}
	return nil
}

func newSuccessors(o *observer, view func() election.View) *successors {
	copying := o.cfg.Roles.Follow && o.cfg.Schema.Triggers && o.cfg.Writers == config.WritersPrimary
	mesh := roles.Mesh{Servers: o.servers, Local: o.cfg.Roles.Local, Copy: copying, Advise: o.cfg.Mode != config.ModeAuto}
	return &successors{observer: o, view: view, roles: mesh, peers: map[string]*successor{}}
}

func (s *successors) start(ctx context.Context) {
	if s.cfg.Writers == config.WritersPrimary {
		s.background.Go(func() { s.run(ctx, "roles", s.followRoles) })
		s.background.Go(func() { s.run(ctx, "large objects", s.passOIDs) })
	}
}

// run repeats a check while this node is the primary. A pause does not stop it, because it does not stop a failover either.
func (s *successors) run(ctx context.Context, name string, check func(context.Context, topology.Observation) ([]topology.Finding, error)) {
	report := s.facts.shared.from(name)
	for postgres.Pause(ctx, rolesEvery) == nil {
		obs, v := s.last().Observation, s.view()
		if v.Node != s.node || v.Stage != election.Serving || !slices.Equal(term.Latest(obs), []string{s.node}) {
			report(nil)
			continue
		}
		limited, cancel := context.WithTimeout(ctx, checkLimit)
		found, err := check(limited, obs)
		cancel()
		if err != nil {
			s.log.Debug("cannot query the primary", "for", name, "error", err)
			continue
		}
		report(found)
	}
}

// reachablePeers leaves out a server that is not the node's own, unless it is being rebuilt.
func (s *successors) reachablePeers() (peers []string) {
	w := s.last()
	for _, n := range w.Observation.Nodes {
		if n.Name != s.node && n.Reachable && !n.InRecovery && (!w.Replaced(n.Name) || w.Observation.Rebuilding(n.Name)) {
			peers = append(peers, n.Name)
		}
	}
	return peers
}

func (s *successors) followRoles(ctx context.Context, obs topology.Observation) ([]topology.Finding, error) {
	led, changed, err := s.roles.Lead(ctx, s.node, term.LatestRecords(obs)[0].Number, s.led)
	if lasting := s.own.note(s.log, s.node, err); lasting != nil {
		return lasting, nil
	}
	if err != nil {
		return nil, err
	}
	names, peers := s.reachablePeers(), map[string]*successor{}
	for _, name := range names {
		peers[name] = s.peers[name]
		if peers[name] == nil {
			peers[name] = &successor{alikeAt: time.Now()}
		}
	}
	s.led, s.peers = led, peers
	var found []topology.Finding
	for i, err := range parallel.Errors(names, func(_ int, name string) error { return s.follow(ctx, name, changed) }) {
		found = append(found, peers[names[i]].note(s.log, names[i], err)...)
	}
	lasting := map[string][]roles.Change{}
	for name, p := range peers {
		if time.Since(p.alikeAt) >= rolesPatience {
			lasting[name] = p.differences
		}
	}
	return append(found, s.roles.Findings(lasting)...), nil
}

func (s *successors) follow(ctx context.Context, node string, changed bool) error {
	p := s.peers[node]
	if len(p.differences) == 0 {
		p.alikeAt = time.Now()
	}
	if !changed && time.Since(p.comparedAt) < rolesAgain {
		return nil
	}
	p.comparedAt = time.Time{}
	if took, err := s.roles.CatchUp(ctx, s.heir.Load(), node, s.led); took || err != nil {
		return err // led is out of date
	}
	left, err := s.roles.Follow(ctx, node, s.led)
	if err == nil || len(left) > 0 {
		p.differences = left
	}
	if err == nil {
		p.comparedAt = time.Now()
	}
	return err
}

func (s *successors) passOIDs(ctx context.Context, obs topology.Observation) ([]topology.Finding, error) {
	own, _ := obs.Node(s.node)
	u, err := s.facts.survey.Unreplicated(ctx, own)
	if err != nil {
		return nil, err
	}
	if u.LargeObjects {
		u.OIDsBehind = s.oidsBehind(ctx)
	}
	return u.Findings(s.cfg.Primary.MayLoseLargeObjects), nil
}

func (s *successors) oidsBehind(ctx context.Context) []string {
	peers := s.reachablePeers()
	highest, err := sequences.HighestOID(ctx, s.servers[s.node])
	return slices.DeleteFunc(peers, func(peer string) bool {
		if err != nil {
			return false
		}
		ahead, _ := sequences.PassOIDs(ctx, s.servers[peer], highest) // the finding has the remedy
		return ahead
	})
}

// inherit gives this node the latest roles before it serves. live are the earlier primaries that are still part of the mesh.
func (s *successors) inherit(ctx context.Context, live []string) {
	ctx, cancel := context.WithTimeout(ctx, inheritLimit)
	defer cancel()
	last, peers := "", s.reachablePeers()
	for _, node := range term.Latest(s.last().Observation) {
		switch {
		case node == s.node:
			return
		case slices.Contains(live, node):
			last = node
		default:
			peers = slices.DeleteFunc(peers, func(peer string) bool { return peer == node })
		}
	}
	heir, err := s.roles.TakeOver(ctx, s.node, last, peers)
	if heir != nil {
		s.heir.Store(heir)
	}
	if err != nil {
		s.log.Warn("cannot copy the latest changes to database roles before this node becomes the primary; will copy them later", "error", err)
	}
}
