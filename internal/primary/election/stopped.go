package election

import (
	"slices"
	"time"
)

// A member whose agent is not running votes for nobody, and an agent that starts honours its last promise for a whole lease. So
// finding that an agent is stopped is as good as receiving its vote again, provided that its previous vote has not expired.

// Silent returns the members that have stopped sending votes although this node needs those votes to keep the role. The caller
// then checks whether they have Stopped.
func (e *Election) Silent(now time.Time) (members []string) {
	if e.claim.stage < Elected {
		return nil
	}
	talking := 1
	for name, v := range e.claim.votes {
		switch age := now.Sub(e.started.Add(v.At)); {
		case name == e.rules.Self:
		case now.Sub(e.heard[name].at) < e.rules.Lease*3/10:
			talking++
		case age >= e.rules.Lease/6 && age < e.validity():
			members = append(members, name)
		}
	}
	if talking >= e.rules.majority() {
		return nil
	}
	slices.Sort(members)
	return members
}

// Stopped tells the election that the member had no running agent at some moment between since and now. This renews its vote.
func (e *Election) Stopped(member string, since, now time.Time) {
	e.advance(now)
	if v, voted := e.claim.votes[member]; voted && e.claim.stage >= Elected && e.counts(v, now) {
		v.At = max(v.At, since.Sub(e.started))
		e.claim.votes[member] = v
	}
}

func (e *Election) counts(v counted, now time.Time) bool {
	return now.Before(e.started.Add(v.At + e.validity()))
}

// listen starts the lease during which a restarted agent honours its last promise. The lease starts at the first Step, because
// until then other members may have found this agent stopped.
func (e *Election) listen(now time.Time) {
	if !e.listening.IsZero() {
		return
	}
	e.listening = now
	if p := &e.promise; !p.floor.IsZero() {
		p.floor = now.Add(e.saved.Lease)
		if p.until.Before(p.floor) {
			p.until = p.floor
		}
	}
}
