// Package ladder decides what agents do about a node that cannot follow the primary.
//
// With writers: primary the other nodes have nothing of their own, so the same remedies serve for every cause, known or not. Each
// is tried when the one before has not helped:
//
//  1. End the sessions whose locks hold up the node.
//  2. Apply the waiting transactions in Healer's own session.
//  3. Copy the schema and the new tables from the primary's catalogs. That is the plan for schema changes, which has a loop of its own.
//  4. Rebuild the node, unless that has not helped before.
//
// The package reads no clock and does no I/O.
package ladder

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// Code is the reason in the status if agents cannot rebuild a node, and that of the node's bar once they have begun.
const Code = term.CannotFollow

const (
	// ReadersTurn is how long a node may stand still for its readers. It is the default of max_standby_streaming_delay.
	ReadersTurn = 30 * time.Second
	// SchemaTurn is how long a link that lacks a table or column is left to the plan for schema changes.
	SchemaTurn = 40 * time.Second
	// RebuildAfter is how long any other link stands still before its node is rebuilt. DDL that was not recorded may be the cause,
	// and it takes some seconds until that has a plan.
	RebuildAfter = 20 * time.Second
	// failureHolds is how long a failed copy is a reason to begin a rebuild. Later, its cause may be gone, which the next try shows.
	failureHolds = 10 * time.Second
)

// Input is what a Ladder decides on.
type Input struct {
	World planner.World
	// Primary is the only node that clients write to; empty if there is none.
	Primary string
	// Acts is set for the agent that runs the cluster's plans.
	Acts bool
	// Migrates is set if the nodes are to get every schema change of the primary. Otherwise a difference may be intended, and no
	// node is rebuilt.
	Migrates bool
	// SchemaChanging is set while the plan for a schema change runs, or is about to.
	SchemaChanging bool
}

// Decision says what to do now.
type Decision struct {
	// Unblock are the nodes on which the sessions are ended that hold up the primary's changes.
	Unblock []string
	// Apply is the plan that applies the waiting transactions; nil if no link from the primary has stopped.
	Apply *planner.Case
	// CopySchema lets the plan for schema changes skip records and adapt rows, to get those links going. A node that is behind always
	// seems to lack tables, so that waits until applying the transactions as they were written has shown the real cause.
	CopySchema bool
	// Rebuild is the plan to run for a node that has to be filled anew; nil if there is none.
	Rebuild *planner.Readmission
	// Among is the mesh of that plan, which lacks the nodes that are lost.
	Among topology.Observation
	// UnlessMoved calls that plan off if the node applies another transaction first.
	UnlessMoved bool
	// CallOff are the bars to remove, because their rebuild has ended before it changed the node.
	CallOff []Bar
	// Stuck says why a rebuild that has begun does not go on. It has no plan to run.
	Stuck []planner.Case
}

// Ladder remembers what has been tried. An agent that has lost it begins at the first rung. The zero value is ready for use.
type Ladder struct {
	primary   string
	followers map[string]*follower
	// failure is why this agent could not apply the transactions.
	failure    *topology.Fault
	rebuilds   planner.Attempts
	records    map[string]*record
	rebuilding bool
	// rebuilt is when the last rebuild succeeded.
	rebuilt time.Time
	// uncopied has the nodes that have refused the primary's schema, or the rows of its new tables, since a plan for schema changes
	// last worked. Their links may work.
	uncopied map[string]refusals
	// failedPlans has, by provider, the ID of the last plan that could not apply its transactions.
	failedPlans map[string]string
}

// refusals is when a node first and last refused a copy.
type refusals struct{ first, last time.Time }

type follower struct {
	// The node has stood at this LSN of the primary since then, with changes waiting.
	at    topology.LSN
	since time.Time
	// failed is set if this agent could not apply the next transaction either.
	failed bool
}

// Step decides. If it returns a rebuild, the caller must run that, and then call Rebuilt.
func (l *Ladder) Step(in Input) (d Decision) {
	w := in.World
	if in.Primary != l.primary {
		l.primary = in.Primary
		l.Copied() // a node that lacked rows may be the primary now
	}
	l.forgetRebuilds(in)
	if bars := in.announced(); len(bars) > 0 && in.Acts && !l.rebuilding {
		return Decision{CallOff: bars} // also without a primary, whose successor may need the node to confirm
	}
	if !w.Orders.Policy.HealLinks {
		return Decision{CopySchema: true}
	}
	if in.Primary == "" || !w.Alive(in.Primary) {
		l.resume(in, &d)
		d.CopySchema = !l.rebuilding
		return d
	}
	stopped := in.stopped()
	d.Unblock = l.heldUp(in, stopped)
	if len(stopped) > 0 {
		d.Apply = in.apply(stopped)
	}
	failed := d.Apply != nil && d.Apply.Refusal == nil && l.failedOn(stopped)
	d.Among = w.Observation
	lacks, stood, refusing := failed && lacksObject(l.failure), l.stood(in), l.refusing(w.Now)
	switch {
	case in.begun() != "":
		l.resume(in, &d)
	case len(stopped) == 0 && !in.SchemaChanging && len(refusing) > 0:
		d.Rebuild, _ = l.rebuildHindmost(in, refusing, "schema") // the status has the error of the plan
	case !failed:
	case in.SchemaChanging, stood < RebuildAfter, lacks && stood < SchemaTurn:
		d.Apply.Run = false
	default:
		var obstacle *planner.Refusal
		d.Rebuild, obstacle = l.rebuildHindmost(in, subscribers(stopped), codeOf(l.failure))
		d.UnlessMoved = true
		d.Apply.Run = d.Apply.Run && !l.rebuilding
		d.Apply.Refusal = l.explain(obstacle)
	}
	d.CopySchema = !l.rebuilding && (lacks || min(stood, w.Now.Sub(l.rebuilt)) >= SchemaTurn)
	return d
}

// failedOn does not ask for the same links as in the failed plan, because after a plan they are seen to stop again one by one.
func (l *Ladder) failedOn(links topology.Flows) bool {
	return l.failure != nil && slices.ContainsFunc(links, func(f topology.Flow) bool { return l.follower(f.Subscriber).failed })
}

// stood is the longest time for which a stopped link from the primary has been standing still.
func (l *Ladder) stood(in Input) (longest time.Duration) {
	for _, f := range in.World.Flows.Stopped() {
		if f.Provider == in.Primary {
			longest = max(longest, in.World.Now.Sub(cmp.Or(l.follower(f.Subscriber).since, f.Since)))
		}
	}
	return longest
}

// lacksObject reports whether a transaction has failed for want of a table, a column or another object.
func lacksObject(f *topology.Fault) bool {
	code := codeOf(f)
	return strings.HasPrefix(code, "42") || slices.Contains([]string{"3F000", "table_missing", "column_missing", "no_usable_key"}, code)
}

// Applied takes the outcome of a Decision's Apply. failure is nil unless another try would fail in the same way.
func (l *Ladder) Applied(plan planner.Plan, failure *topology.Fault) {
	l.failure = nil
	if failure != nil && !needsPerson(failure) {
		l.failure = failure
	}
	for _, f := range plan.Links {
		l.follower(f.Subscriber).failed = l.failure != nil
	}
	if l.failedPlans == nil {
		l.failedPlans = map[string]string{}
	}
	if failure != nil {
		l.failedPlans[plan.Links[0].Provider] = plan.ID
	}
}

// NotCopied takes a lasting failure of a plan that was to make these nodes like the primary. It counts only against the node that
// it names, or against the only one.
func (l *Ladder) NotCopied(primary string, nodes []string, failure *topology.Fault, now time.Time) {
	if failure.Node != "" {
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return node != failure.Node })
	}
	if len(nodes) != 1 || primary != l.primary || needsPerson(failure) {
		l.Copied()
		return
	}
	if l.uncopied == nil {
		l.uncopied = map[string]refusals{}
	}
	l.uncopied[nodes[0]] = refusals{first: cmp.Or(l.uncopied[nodes[0]].first, now), last: now}
}

// refusing returns the nodes that have kept refusing a copy for RebuildAfter, and have just done so again.
func (l *Ladder) refusing(now time.Time) (nodes []string) {
	for node, r := range l.uncopied {
		if r.last.Sub(r.first) >= RebuildAfter && now.Sub(r.last) <= failureHolds {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Copied notes that no plan for schema changes is failing.
func (l *Ladder) Copied() { l.uncopied = nil }

// needsPerson reports whether a failure is about Healer's own set-up, or about rows that only the node has. A rebuild would not help
// with the one, and would destroy the other.
func needsPerson(f *topology.Fault) bool {
	return slices.Contains([]string{
		"42501", "28000", "28P01", "53400", "apply_fails", "duplicate_undecided", "schema_rights", "schema_untrusted", "schema_unconverted",
	}, f.Code)
}

func (l *Ladder) follower(node string) *follower {
	if l.followers == nil {
		l.followers = map[string]*follower{}
	}
	if l.followers[node] == nil {
		l.followers[node] = &follower{}
	}
	return l.followers[node]
}

// heldUp returns the nodes that have applied nothing of the primary for ReadersTurn, although changes are waiting.
func (l *Ladder) heldUp(in Input, stopped topology.Flows) (nodes []string) {
	w := in.World
	for _, n := range w.Observation.Nodes {
		f := l.follower(n.Name)
		at := in.progress(n.Name)
		if at != f.at {
			*f = follower{at: at}
		}
		_, fails := stopped.Of(in.Primary, n.Name)
		if !fails && !slices.Contains(w.Behind, planner.Direction{Provider: in.Primary, Subscriber: n.Name}) {
			f.since = time.Time{}
			continue
		}
		f.since = cmp.Or(f.since, w.Now)
		if w.Now.Sub(f.since) >= ReadersTurn && w.Alive(n.Name) && in.mayChange(n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

func subscribers(links topology.Flows) (nodes []string) {
	for _, f := range links {
		nodes = append(nodes, f.Subscriber)
	}
	return nodes
}

// rebuildHindmost plans the rebuild of that one of the nodes which has least of the primary's transactions.
func (l *Ladder) rebuildHindmost(in Input, nodes []string, cause string) (*planner.Readmission, *planner.Refusal) {
	node := slices.MinFunc(nodes, func(a, b string) int { return cmp.Compare(in.progress(a), in.progress(b)) })
	if why := in.indispensable(node); why != "" {
		return nil, &planner.Refusal{Node: node, Why: why}
	}
	if !l.rebuilding {
		l.record(node).cause = cause
	}
	return l.rebuild(in, node)
}

// resume goes on with a rebuild that has begun, if there is one.
func (l *Ladder) resume(in Input, d *Decision) {
	node := in.begun()
	if node == "" {
		return
	}
	in, ready := in.remaining(node)
	if !ready {
		return
	}
	rebuild, obstacle := l.rebuild(in, node)
	d.Rebuild, d.Among = rebuild, in.World.Observation
	if obstacle == nil {
		return
	}
	c := in.apply(topology.Flows{{Provider: in.Primary, Subscriber: node}})
	c.Run = false
	c.Refusal = &planner.Refusal{
		Reason: Code, Node: node, Remedy: obstacle.Remedy,
		Why: fmt.Sprintf("agents cannot finish the rebuild of %s: %s", node, obstacle.Why),
	}
	d.Stuck = []planner.Case{*c}
}

// rebuild returns the plan if it is to run now, or else what is in its way, if an operator should know.
func (l *Ladder) rebuild(in Input, node string) (*planner.Readmission, *planner.Refusal) {
	w := in.World
	if l.rebuilding || !in.Migrates || !w.Orders.Policy.Rebuild || !in.mayChange(node) {
		return nil, nil
	}
	r := &planner.Readmission{Trigger: planner.Trigger{
		Kind: planner.Rebuild, Node: node, Incarnation: fmt.Sprintf("%s %s at %s", Code, in.Primary, in.progress(node)), Lost: w.Lost(),
		Asked: planner.Request{From: in.Primary, Force: true}, // the node is not lost, so it has no recovery
	}}
	r.Plan, r.Refusal = planner.Make(r.Trigger, w.Observation, w.Orders.For(node, w.Observation))
	if r.Refusal != nil {
		return nil, &planner.Refusal{Node: node, Why: r.Refusal.Why}
	}
	tried := l.record(node)
	if refusal := tried.inVain(node); refusal != nil && !r.Plan.Resumed { // a plan that resumes empties nothing
		return nil, refusal
	}
	if !l.rebuilds.Due(node, w.Now) {
		if f := tried.failure; f != nil {
			return nil, &planner.Refusal{Node: node, Why: fmt.Sprint(f.Err), Remedy: f.Hint}
		}
		return nil, nil
	}
	l.rebuilding = true
	return r, nil
}

// explain adds to the error of the transaction why its node is not rebuilt.
func (l *Ladder) explain(obstacle *planner.Refusal) *planner.Refusal {
	if obstacle == nil {
		return nil
	}
	return &planner.Refusal{
		Reason: Code, Node: obstacle.Node, Remedy: cmp.Or(obstacle.Remedy, l.failure.Hint),
		Why: fmt.Sprintf("%v; agents cannot rebuild %s: %s", l.failure.Err, obstacle.Node, obstacle.Why),
	}
}
