package scenario

import (
	"time"

	"healer/chaos/fault"
	"healer/events"
)

// unnoticed is how long a link stays stopped if nobody reports it: long enough for the checkers to object.
const unnoticed = 40 * time.Second

// stall draws a link that stops while all nodes are up. A fault that only a person could end is ended as
// soon as it is reported.
func (g *draw) stall(s *Scenario) {
	const ms = time.Millisecond
	nodes := g.others()
	stop := Event{At: g.between(200*ms, 800*ms), For: unnoticed, Until: string(events.LinkStalled)}
	stop.Fault = pick(g,
		fault.Fault{Kind: fault.DuplicateKey},
		fault.Fault{Kind: fault.SlotDrop, Slot: "mesh"},
		fault.Fault{Kind: fault.LinkCut, Link: fault.Replication},
		fault.Fault{Kind: fault.ProcessFreeze, Process: fault.Walsender},
		fault.Fault{Kind: fault.TableLock},
		fault.Fault{Kind: fault.LoginRefuse},
	)
	stop.Node, stop.Peer = nodes[0], nodes[1]
	switch stop.Kind {
	case fault.DuplicateKey, fault.SlotDrop:
		stop.Until = string(events.LinkRestored) // the clients write while it is healed
	case fault.LinkCut: // the way back stays cut for longer, so that its changes are relayed
		back := Event{At: stop.At, For: g.between(18*time.Second, 24*time.Second), Fault: stop.Fault}
		back.Node, back.Peer = stop.Peer, stop.Node
		g.add(back)
	default:
	}
	g.add(stop)
	if g.dice.IntN(2) == 0 { // a link that is only slow must not be reported
		g.add(Event{Fault: delayed(nodes[2], nodes[0], g.between(20*ms, 100*ms))})
	}
	s.About, s.HealLinks, s.Afterwards = "a link stops while all nodes are up", true, 500*ms
	s.Expect.Events = []string{string(events.LinkStalled), string(events.LinkRestored)}
	g.workload = Workload{Pace: 100 * ms}
}
