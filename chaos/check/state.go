package check

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/events"
	"healer/topology"
)

// progress: all survivors have applied the same of each origin.
func progress(f *facts) (found []string) {
	for _, from := range f.Nodes {
		at := map[string]topology.LSN{}
		different := map[topology.LSN]bool{}
		for _, s := range f.Servers {
			if lsn, ok := s.Progress[from]; ok && s.Node != from {
				at[s.Node] = lsn
				different[lsn] = true
			}
		}
		if len(different) > 1 && !f.excused(from) && !f.skippedTail(from) && f.comparable() {
			var parts []string
			for _, n := range slices.Sorted(maps.Keys(at)) {
				parts = append(parts, fmt.Sprintf("%s is at %s", n, at[n]))
			}
			found = append(found, fmt.Sprintf("progress of %s: %s", from, strings.Join(parts, ", ")))
		}
	}
	return found
}

// skippedTail reports whether the node has rejoined as a deposed primary. That moves the nodes that had fenced it to the end of its WAL,
// and leaves the others at its last transaction.
func (f *facts) skippedTail(node string) bool {
	return !f.lost(node) && slices.ContainsFunc(f.Events, func(e events.Event) bool {
		return e.Subject == node && bytes.Contains(e.Data, []byte(node+" had not sent, "))
	})
}

// leaks: nothing of a recovery is left except the fences of the nodes that are lost.
func leaks(f *facts) (found []string) {
	for _, s := range f.Servers {
		for _, k := range []struct {
			what string
			are  []string
			may  func(string) bool
		}{
			{"slot", s.Left.Slots, nil},
			{"fence mark of", s.Left.Fences, f.lost},
			{"mark", s.Left.Marks, f.awaitsLost},
			{"disabled subscription to", s.Left.Disabled, f.lost},
			{"lock", s.Left.Locks, nil},
			{"prepared transaction", s.Left.Prepared, nil},
		} {
			for _, name := range k.are {
				if k.may == nil || !k.may(name) {
					found = append(found, fmt.Sprintf("%s is left with the %s %s", s.Node, k.what, name))
				}
			}
		}
	}
	return found
}

// lost reports whether a node was lost at the end.
func (f *facts) lost(node string) bool { return slices.Contains(f.Lost, node) }

// awaitsLost reports whether a mark bars a lost node, or says that rows have to be compared
// with it when it is back. The backlog of any node may wait for the recovery of a lost one.
// So does the mark of a tail that has been undone, because the lost node has yet to skip that tail.
func (f *facts) awaitsLost(mark string) bool {
	if strings.HasPrefix(mark, "healer:tail:") {
		return len(f.Lost) > 0 && strings.HasSuffix(mark, ":undone")
	}
	return slices.ContainsFunc(f.Lost, func(n string) bool {
		about := strings.HasPrefix(mark, "healer:bar:") || strings.HasPrefix(mark, "healer:owed:")
		return about && (strings.Contains(mark, ":"+n+":") || strings.Contains(mark, "="+topology.BacklogRows) || strings.Contains(mark, "="+topology.DelayedRows))
	})
}

// retention: a recovery slot never passes a transaction that its peer lacks. If a
// transaction was seen on a server, its log has it before the end that was read
// afterwards. So a slot whose position is past that end has passed the transaction, and
// the peer must have had it by then.
func retention(f *facts) (found []string) {
	for _, on := range f.Nodes {
		for _, peer := range f.Nodes {
			if on != peer {
				found = append(found, f.passed(on, peer)...)
			}
		}
	}
	return found
}

// seen is when a server's log certainly had a client's transactions up to a sequence
// number.
type seen struct {
	sequence int64
	by       topology.LSN
}

// passed searches for a transaction of a third node that the slot of on for peer has
// passed, but that peer still lacked a moment later.
func (f *facts) passed(on, peer string) (found []string) {
	logged := map[string][]seen{}
	behind := map[string]int64{}
	next := 0
	reported := map[string]bool{}
	peers := f.samples[peer]
	for _, s := range f.samples[on] {
		for next < len(peers) && peers[next].Asked < s.At {
			next++
		}
		slot, ok := s.Slots[peer]
		for client, list := range logged {
			for len(list) > 0 && ok && list[0].by <= slot {
				behind[client] = list[0].sequence
				list = list[1:]
			}
			logged[client] = list
		}
		for client, sequence := range behind {
			if next == len(peers) || peers[next].Seen[client] >= sequence || reported[client] {
				continue
			}
			reported[client] = true
			found = append(found, fmt.Sprintf("at %s the slot on %s for %s stood at %s, behind transaction %s/%d, of which %s had %d at %s",
				s.At.Round(time.Millisecond), on, peer, slot, client, sequence, peer, peers[next].Seen[client], peers[next].At.Round(time.Millisecond)))
		}
		for client, sequence := range s.Seen {
			if from := originOf(client); from != on && from != peer && !f.rewound(peer) && !f.rewound(on) && (!f.readmitted(from) || s.At < f.gone(from)) {
				logged[client] = append(logged[client], seen{sequence, s.End})
			}
		}
	}
	slices.Sort(found)
	return found
}

// fenced: a session applies an origin's transactions only on a server that is fenced off
// from the origin, or whose link from it Healer has taken over. A session that has healed a link
// gives up the origin before it hands the link back, but keeps its lock a moment longer.
func fenced(f *facts) (found []string) {
	reported, heals := map[history.Applier]bool{}, map[history.Applier]bool{}
	for _, n := range f.Nodes {
		for _, s := range f.samples[n] {
			for _, a := range s.Appliers {
				heals[a] = heals[a] || slices.Contains(s.TakenOver, a.Origin)
				if !slices.Contains(s.Fences, a.Origin) && !heals[a] && !reported[a] {
					reported[a] = true
					found = append(found, fmt.Sprintf("at %s session %s recovers %s on %s, which is not fenced off from it",
						s.At.Round(time.Millisecond), a.Session, a.Origin, n))
				}
			}
		}
	}
	return found
}
