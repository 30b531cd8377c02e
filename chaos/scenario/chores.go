package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"healer/chaos/fault"
	"healer/events"
)

const (
	maxEpoch = 1000
	// promptly is the length of a chore: a node that it could not reach gets it as soon as it is back.
	promptly = 10 * time.Millisecond
	// recoveryLimit is how long a node stays away if its recovery is not verified: longer than the checker
	// healed waits.
	recoveryLimit = 25 * time.Second
)

// Epoch draws only the age of the servers for a seed: 1 in a quarter of the runs, else 0.
func (d Drawing) Epoch(seed uint64) int {
	return rand.New(rand.NewPCG(seed, 6)).IntN(4) / 3 //nolint:gosec // dice
}

// chores adds a DBA's work at any time. Renames and drops wait until no node lags, so they come early.
func (g *draw) chores() {
	for range 1 + g.dice.IntN(3) {
		at := g.between(300*time.Millisecond, 3*time.Second)
		switch g.dice.IntN(6) {
		case 0:
			g.chore(at/5, g.reshape())
		case 1, 2:
			g.chore(at, g.bulk(g.node()))
		default:
			g.chore(at, g.upkeep(pick(g, fault.Account, fault.Item)))
		}
	}
}

// migration puts a DBA's work into a gap. The lost node stays away until the gap is carried, and no other
// fault may prevent that: PostgreSQL itself cannot apply changes under names that are gone.
func (g *draw) migration() {
	g.complete = true
	victim := g.node()
	laggard := g.others(victim)[0]
	cut := g.between(400*time.Millisecond, 700*time.Millisecond)
	begin := cut + g.between(400*time.Millisecond, 700*time.Millisecond)
	gone := begin + g.between(500*time.Millisecond, 1200*time.Millisecond)
	untilRecovered := func(at time.Duration, f fault.Fault) {
		g.add(Event{At: at, For: gone - at + recoveryLimit, Until: string(events.RecoveryVerified), Fault: f})
	}
	untilRecovered(cut, starved(victim, laggard))
	untilRecovered(gone, fault.Fault{Kind: pick(g, fault.ServerKill, fault.NodeKill), Node: victim})
	for range g.dice.IntN(3) {
		g.chore(g.between(cut/2, begin-100*time.Millisecond), g.bulk(pick(g, victim, g.node())))
	}
	reshape := g.reshape()
	reshape.Node, reshape.Peer = victim, laggard
	g.chore(begin, pick(g, reshape, g.upkeep(fault.Item)))
	if g.dice.IntN(2) == 0 {
		g.chore(g.between(begin, gone+300*time.Millisecond), g.upkeep(fault.Account))
	}
}

func (g *draw) chore(at time.Duration, f fault.Fault) {
	if f.Kind.Takes("delay") {
		f.Delay = g.between(0, 200*time.Millisecond)
	}
	g.add(Event{At: at, For: promptly, Fault: f})
}

// upkeep draws work during which the clients go on writing.
func (g *draw) upkeep(table string) fault.Fault {
	if g.dice.IntN(3) == 0 {
		return fault.Fault{Kind: pick(g, fault.VacuumFull, fault.VacuumFreeze), Table: table}
	}
	return fault.Fault{Kind: fault.TableRewrite, Table: table, Hidden: pick(g, false, true)}
}

func (g *draw) reshape() fault.Fault {
	return fault.Fault{Kind: pick(g, fault.TableRename, fault.ColumnRename, fault.ColumnDrop)}
}

func (g *draw) bulk(node string) fault.Fault {
	return fault.Fault{Kind: pick(g, fault.BulkLoad, fault.Purge), Node: node}
}

// checkChores finds chores that cannot end well, whatever Healer does.
func (s *Scenario) checkChores() (errs []error) {
	for i, e := range s.Schedule {
		if e.Kind.Chore() && s.Workload.None {
			errs = append(errs, fmt.Errorf("schedule[%d].fault %s: it needs clients: leave out workload.none", i, e.Kind))
		}
		if e.Kind.Reshapes() && e.Node != "" && !s.recovers(e.Node) {
			errs = append(errs, fmt.Errorf("schedule[%d].node %q: after %s, only a recovery can apply the changes that %s is missing from this node: add a %s or %s of this node with until: %s",
				i, e.Node, e.Kind, e.Peer, fault.ServerKill, fault.NodeKill, events.RecoveryVerified))
		}
	}
	return errs
}

// recovers reports whether the node is lost until its gap is carried.
func (s *Scenario) recovers(node string) bool {
	return slices.ContainsFunc(s.Schedule, func(e Event) bool {
		return (e.Kind == fault.ServerKill || e.Kind == fault.NodeKill) && e.Node == node && e.Until == string(events.RecoveryVerified)
	})
}
