package ladder

import (
	"errors"
	"fmt"
	"time"

	"healer/planner"
	"healer/topology"
)

const (
	// maxCopies is how often a node gets the primary's rows because of the same error.
	maxCopies = 2
	// maxBroken is how often a node is emptied for a copy that then fails. A migration can make one fail, so this is more.
	maxBroken = 5
	// forgetAfter is how long a node must follow the primary until its rebuilds count as having helped.
	forgetAfter = time.Hour
)

// Outcome is how a Decision's Rebuild has ended.
type Outcome struct {
	// Failure is nil if the node is back.
	Failure *topology.Fault
	// Emptied is set if the run has removed the node's rows, and Copied if it has also brought all of the primary's.
	Emptied, Copied bool
}

// record is what has been tried on one node since it last followed for forgetAfter.
type record struct {
	// cause is the code of the error that has led to the latest rebuild, and copies counts the copies for each cause.
	cause  string
	copies map[string]int
	broken int
	// failure is why the latest rebuild has failed, and troubled is when the node last did not follow.
	failure  *topology.Fault
	troubled time.Time
}

func (l *Ladder) record(node string) *record {
	if l.records == nil {
		l.records = map[string]*record{}
		l.rebuilds = planner.Attempts{}
	}
	if l.records[node] == nil {
		l.records[node] = &record{copies: map[string]int{}}
	}
	return l.records[node]
}

// Rebuilt takes the outcome of a Decision's Rebuild. The pause before the next one grows after a success too.
func (l *Ladder) Rebuilt(node string, out Outcome, now time.Time) {
	r, failed := l.record(node), out.Failure != nil
	r.failure = out.Failure
	r.troubled = now
	switch {
	case out.Copied:
		r.copies[r.cause]++
	case out.Emptied && failed && out.Failure.Class == topology.Permanent:
		r.broken++
	}
	l.rebuilds.Failed(node, failed && out.Failure.Class == topology.Conflict, now)
	l.rebuilding = false
	if !failed {
		l.rebuilt = now
		l.failure = nil // it may have been this node's alone, so the others get a try of their own
		l.Copied()
	}
}

// forgetRebuilds starts afresh for a node that has followed for long enough.
func (l *Ladder) forgetRebuilds(in Input) {
	w := in.World
	for node, r := range l.records {
		_, stopped := w.Flows.Stopped().Of(in.Primary, node)
		_, refuses := l.uncopied[node]
		if stopped || refuses || !in.inMesh(node) {
			r.troubled = w.Now
		}
		if w.Now.Sub(r.troubled) > forgetAfter {
			delete(l.records, node)
			l.rebuilds.Succeeded(node)
		}
	}
}

// Retry allows rebuilds again, because an operator has removed the cause.
func (l *Ladder) Retry() {
	clear(l.records)
	clear(l.rebuilds)
}

// inVain returns why the node is not emptied again; nil if it may be.
func (r *record) inVain(node string) *planner.Refusal {
	var why string
	switch {
	case r.copies[r.cause] >= maxCopies:
		why = fmt.Sprintf("%d rebuilds have not helped", r.copies[r.cause])
	case r.broken >= maxBroken:
		why = fmt.Sprintf("%d attempts to copy the primary have failed", r.broken)
	default:
		return nil
	}
	if r.failure != nil {
		why += fmt.Sprintf(", and the last ended with: %v", r.failure.Err)
	}
	return &planner.Refusal{
		Node: node, Why: why,
		Remedy: "remove the cause of that error on the primary, and then let agents try again: healer recovery ack --failed " + node,
	}
}

// codeOf returns PostgreSQL's code for a failure, or else Healer's.
func codeOf(f *topology.Fault) string {
	var server interface{ SQLState() string }
	if errors.As(f, &server) {
		return server.SQLState()
	}
	return f.Code
}
