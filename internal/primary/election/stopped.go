package election

import (
	"slices"
	"time"
)

// A member whose agent does not run votes for nobody, and an agent that starts keeps its last promise for a whole lease.
// So to find an agent stopped is as good as its vote, provided that its previous vote has not run out in between.

// Silent returns the members whose votes this node needs to keep the role, and that have ceased to send them. The
// caller finds out whether they have Stopped.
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

// Stopped reports that no agent of the member was running at some moment between since and now. That renews its vote.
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

// listen begins the lease for which a starting agent keeps its last promise. Before the first Step others may still have
// found it stopped.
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
