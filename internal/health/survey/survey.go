// Package survey reads the facts about a cluster's health that an observation does not have. It changes nothing.
package survey

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/drift"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/internal/health"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// clockReadings is how often a clock is read: the fastest answer is the most precise.
	clockReadings = 5
	// readLimit is the time limit for each part of a survey.
	readLimit = 10 * time.Second
)

// Survey reads the servers of a cluster.
type Survey struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
}

// Read returns all facts but those of the agents. It reads the nodes in parallel.
func (s Survey) Read(ctx context.Context, obs topology.Observation) health.Facts {
	f := health.Facts{
		World: planner.World{Observation: obs, Now: time.Now()}, Config: *s.Config,
		Servers: map[string]health.Server{}, Clocks: health.Clocks{}, Collations: map[string][]health.CollationMismatch{},
	}
	nodes := slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool { return !n.Reachable })
	read := make([]node, len(nodes))
	errs := parallel.Errors(nodes, func(i int, n topology.NodeState) error { return s.readNode(ctx, n, obs, &read[i]) })
	for i, n := range nodes {
		read[i].Err = errs[i]
		f.Servers[n.Name], f.Collations[n.Name] = read[i].Server, read[i].collations
		if !read[i].clock.Time.IsZero() {
			f.Clocks[n.Name] = read[i].clock
		}
	}
	f.Unreceived, f.UnreceivedErr = subtables.ReadUnreceived(ctx, s.Engine, obs.Nodes)
	f.Discarded, f.DiscardedErr = subtables.ReadDiscarded(ctx, s.Engine, obs.Nodes, subtables.Since{})
	if offers, err := subtables.ReadOffers(ctx, mesh.New(s.Engine, s.Servers).Group(obs)); err == nil {
		f.Offers = offers
	} else if f.UnreceivedErr == nil {
		f.UnreceivedErr = err
	}
	f.Schemas, f.SchemasErr = drift.Source{Servers: s.Servers, Local: s.Config.Schema.Local}.Read(ctx, obs)
	f.SharedSequences, f.SequencesErr = s.sharedSequences(ctx, obs)
	return f
}

// node is what is read from one node.
type node struct {
	health.Server
	clock      topology.ClockReading
	collations []health.CollationMismatch
}

// readNode leaves in into what it has read before an error.
func (s Survey) readNode(ctx context.Context, n topology.NodeState, obs topology.Observation, into *node) (err error) {
	limited, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	err = s.Servers[n.Name].JSON(limited, &into.Server, serverSQL(n.Version), meshPublications(n.Name, obs))
	if err != nil {
		return err
	}
	into.clock, err = readClock(limited, s.Servers[n.Name])
	if err != nil {
		return err
	}
	into.collations, err = s.Collations(ctx, n)
	if err != nil {
		return err
	}
	into.ByColumn, err = s.listed(limited, n.Name, s.Config.ByColumn)
	if err != nil {
		return err
	}
	into.Merge, err = s.listed(limited, n.Name, s.Config.Merge)
	if err != nil {
		return err
	}
	err = s.readPrimaryNeeds(limited, n.Name, &into.Server)
	if err != nil {
		return err
	}
	err = s.readCommits(limited, n, obs, &into.Commits)
	if err != nil {
		return err
	}
	err = s.readJournal(limited, n, obs, &into.Server)
	if j := into.Journal; err == nil && j != nil && j.Settings.Origins != nil {
		into.Unordered, err = journal.Misordered(limited, s.Servers[n.Name], true)
	}
	if err != nil {
		return err
	}
	if _, blocked := n.Blocked(); blocked {
		return nil
	}
	err = s.readOwners(ctx, n, obs, &into.Server)
	if err != nil {
		return err
	}
	err = s.readReadmitRights(ctx, n, &into.Server)
	if err != nil {
		return err
	}
	return s.readFailover(ctx, n.Name, &into.Server)
}

// readClock is more precise than an observation, whose statements take a while.
func readClock(ctx context.Context, s *postgres.Server) (best topology.ClockReading, _ error) {
	for i := range clockReadings {
		sent := time.Now()
		now, err := s.Clock(ctx)
		if err != nil {
			return best, err
		}
		if received := time.Now(); i == 0 || received.Sub(sent) < best.Received.Sub(best.Sent) {
			best = topology.ClockReading{Time: now, Sent: sent, Received: received}
		}
	}
	return best, nil
}

// readFailover reads what a promotion depends on.
func (s Survey) readFailover(ctx context.Context, name string, into *health.Server) (err error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	own, _ := s.Config.Node(name)
	into.Hosts, err = readHosts(ctx, s.Servers[name], own.DSN)
	if err != nil || !into.Standby && len(into.Hosts) == 0 {
		return err
	}
	tables, err := s.Engine.Received(ctx, name)
	if err == nil {
		into.SequenceGrants, err = sequences.Grants(ctx, s.Servers[name], tables)
	}
	return err
}

// sharedSequences reads nothing unless all nodes can be read, because the remedy has to name every node. Where only
// the primary is written to, all nodes are meant to have the same numbers.
func (s Survey) sharedSequences(ctx context.Context, obs topology.Observation) ([]sequences.Collision, error) {
	if s.Config.Writers == config.WritersPrimary || slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		_, blocked := n.Blocked()
		return blocked || !n.Reachable || obs.Rebuilding(n.Name)
	}) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	job, err := sequences.JobOf(ctx, s.Engine, s.Servers, obs.Nodes[0].Name)
	if err != nil {
		return nil, err
	}
	return sequences.Collisions(ctx, job)
}
