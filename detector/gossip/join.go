package gossip

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// maxJoins is how many missing members are asked in one round. If one answers, that is
// enough for both sides of a partition: each learns from it which members the other side
// takes for dead, and those that live correct that.
const maxJoins = 8

// join asks configured members that are missing to join, until ctx ends. memberlist
// itself does not try again to reach a member that it takes for dead, so without this
// the two sides of a partition would never find each other again. Rounds overlap,
// because a host that drops packets must not delay the members that are back.
func (g *Gossip) join(ctx context.Context) {
	tick := time.NewTicker(g.cfg.JoinInterval)
	defer tick.Stop()
	var rounds sync.WaitGroup
	defer rounds.Wait()
	var mu sync.Mutex
	asked := map[string]bool{} // members with an attempt under way
	for {
		missing := g.missing()
		g.absence.update(missing, time.Now())
		for _, m := range some(missing, maxJoins) {
			mu.Lock()
			busy := asked[m.Name]
			asked[m.Name] = true
			mu.Unlock()
			if busy {
				continue
			}
			rounds.Go(func() {
				g.joinOne(ctx, m)
				mu.Lock()
				delete(asked, m.Name)
				mu.Unlock()
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// some returns at most n of the members, chosen at random.
func some(ms []Member, n int) []Member {
	if len(ms) <= n {
		return ms
	}
	rand.Shuffle(len(ms), func(i, j int) { ms[i], ms[j] = ms[j], ms[i] }) //nolint:gosec // chance, no secret
	return ms[:n]
}

// missing returns the configured members that memberlist does not have as alive. It returns none if this agent has been refused
// because another agent runs under the same name.
func (g *Gossip) missing() []Member {
	if g.conflicts.refused() != nil {
		return nil
	}
	alive := map[string]bool{g.cfg.Self: true}
	for _, n := range g.list.Members() {
		alive[n.Name] = true
	}
	var out []Member
	for _, m := range g.cfg.Members {
		if !alive[m.Name] {
			out = append(out, m)
		}
	}
	return out
}

// joinOne resolves a member's address again, because it may have changed, and
// exchanges states with it. StreamTimeout bounds each of the two.
func (g *Gossip) joinOne(ctx context.Context, m Member) {
	lookup, cancel := context.WithTimeout(ctx, g.cfg.StreamTimeout)
	defer cancel()
	a, err := resolve(lookup, m.Addr)
	if err != nil {
		g.absence.tried(m.Name, err)
		g.log.Debug("the member's address cannot be resolved", "member", m.Name, "error", err)
		return
	}
	if ctx.Err() != nil {
		return
	}
	g.roster.setAddr(m.Name, a)
	address := memberlist.Address{Addr: a.String(), Name: m.Name}
	_, err = g.list.Join([]string{address.Name + "/" + address.Addr})
	g.absence.tried(m.Name, err)
	if err != nil {
		g.log.Debug("member does not join", "member", m.Name, "error", err)
	}
}
