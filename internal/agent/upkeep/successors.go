package upkeep

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"healer/internal/agent/publish"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/roles"
	"healer/internal/data/sequences"
	"healer/internal/health/survey"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

const (
	// Another node's roles are read when the primary's have changed, and every rolesAgain.
	rolesAgain = 10 * time.Second
	// rolesPatience is how long nodes may differ unreported, as they do while a script goes from one to the next.
	rolesPatience = 15 * time.Second
	// inheritLimit is how long clients wait while the next primary gets the latest roles.
	inheritLimit = 2 * time.Second
)

// Successors prepares the other nodes with what replication does not bring, while this node is the primary.
type Successors struct {
	Node     string
	Snapshot func() planner.World
	Findings *publish.Findings
	Log      *slog.Logger
	Survey   survey.Survey
	Roles    roles.Mesh
	// Leads reports whether this node is the primary, and the servers have recorded its term.
	Leads func(topology.Observation) bool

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

// failures is a series of failed attempts to read or change a node's roles. It keeps the first error, so that the
// status does not change with each attempt.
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

// FollowRoles gives the other nodes this node's roles and settings, or reports how they differ.
func (s *Successors) FollowRoles(ctx context.Context, w planner.World) error {
	return s.asPrimary(ctx, w.Observation, "roles", s.followRoles)
}

// PassOIDs reports what a failover would lose, and keeps the other nodes from reusing the OIDs of large objects.
func (s *Successors) PassOIDs(ctx context.Context, w planner.World) error {
	return s.asPrimary(ctx, w.Observation, "large objects", s.passOIDs)
}

// asPrimary runs a check if this node is the primary, and otherwise withdraws its findings. A pause does not stop it,
// because it does not stop a failover either.
func (s *Successors) asPrimary(ctx context.Context, obs topology.Observation, name string,
	check func(context.Context, topology.Observation) ([]topology.Finding, error),
) (err error) {
	var found []topology.Finding
	if s.Leads(obs) {
		found, err = check(ctx, obs)
	}
	if err == nil {
		s.Findings.From(name)(found)
	}
	return err
}

// reachablePeers leaves out a server that is not the node's own, unless it is being rebuilt.
func (s *Successors) reachablePeers() (peers []string) {
	w := s.Snapshot()
	for _, n := range w.Observation.Nodes {
		usable := n.Reachable && !n.InRecovery
		stranger := w.Replaced(n.Name) && !w.Observation.Rebuilding(n.Name)
		if n.Name != s.Node && usable && !stranger {
			peers = append(peers, n.Name)
		}
	}
	return peers
}

func (s *Successors) followRoles(ctx context.Context, obs topology.Observation) ([]topology.Finding, error) {
	led, changed, err := s.Roles.Lead(ctx, s.Node, term.LatestRecords(obs)[0].Number, s.led)
	if lasting := s.own.note(s.Log, s.Node, err); lasting != nil {
		return lasting, nil
	}
	if err != nil {
		return nil, err
	}
	names := s.reachablePeers()
	peers := map[string]*successor{}
	for _, name := range names {
		peers[name] = s.peers[name]
		if peers[name] == nil {
			peers[name] = &successor{alikeAt: time.Now()}
		}
	}
	s.led = led
	s.peers = peers
	var found []topology.Finding
	for i, err := range parallel.Errors(names, func(_ int, name string) error { return s.follow(ctx, name, changed) }) {
		found = append(found, peers[names[i]].note(s.Log, names[i], err)...)
	}
	lasting := map[string][]roles.Change{}
	for name, p := range peers {
		if time.Since(p.alikeAt) >= rolesPatience {
			lasting[name] = p.differences
		}
	}
	return append(found, s.Roles.Findings(lasting)...), nil
}

func (s *Successors) follow(ctx context.Context, node string, changed bool) error {
	p := s.peers[node]
	if len(p.differences) == 0 {
		p.alikeAt = time.Now()
	}
	if !changed && time.Since(p.comparedAt) < rolesAgain {
		return nil
	}
	p.comparedAt = time.Time{}
	if took, err := s.Roles.CatchUp(ctx, s.heir.Load(), node, s.led); took || err != nil {
		return err // led is out of date
	}
	left, err := s.Roles.Follow(ctx, node, s.led)
	if err == nil || len(left) > 0 {
		p.differences = left
	}
	if err == nil {
		p.comparedAt = time.Now()
	}
	return err
}

func (s *Successors) passOIDs(ctx context.Context, obs topology.Observation) ([]topology.Finding, error) {
	own, _ := obs.Node(s.Node)
	u, err := s.Survey.Unreplicated(ctx, own)
	if err != nil {
		return nil, err
	}
	if u.LargeObjects {
		u.OIDsBehind = s.oidsBehind(ctx)
	}
	return u.Findings(s.Survey.Config.Primary.MayLoseLargeObjects), nil
}

func (s *Successors) oidsBehind(ctx context.Context) []string {
	peers := s.reachablePeers()
	highest, err := sequences.HighestOID(ctx, s.Survey.Servers[s.Node])
	return slices.DeleteFunc(peers, func(peer string) bool {
		if err != nil {
			return false
		}
		ahead, _ := sequences.PassOIDs(ctx, s.Survey.Servers[peer], highest) // the finding has the remedy
		return ahead
	})
}

// Inherit gives this node the latest roles before it serves. live are the earlier primaries that are still part of the
// mesh.
func (s *Successors) Inherit(ctx context.Context, live []string) {
	ctx, cancel := context.WithTimeout(ctx, inheritLimit)
	defer cancel()
	last := ""
	peers := s.reachablePeers()
	for _, node := range term.Latest(s.Snapshot().Observation) {
		switch {
		case node == s.Node:
			return
		case slices.Contains(live, node):
			last = node
		default:
			peers = slices.DeleteFunc(peers, func(peer string) bool { return peer == node })
		}
	}
	heir, err := s.Roles.TakeOver(ctx, s.Node, last, peers)
	if heir != nil {
		s.heir.Store(heir)
	}
	if err != nil {
		s.Log.Warn("cannot copy the latest changes to database roles before this node becomes the primary; "+
			"will copy them later", "error", err)
	}
}
