package executor

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"healer/events"
	"healer/internal/rules/runend"
	"healer/planner"
	"healer/topology"
)

// Events with the same events.Fact.Detail are duplicates, and are published once. The detail is, by kind of event:
//
//	planned     "estimate", or a hash of the final plan. Agents that see the same mesh publish
//	            one event, and a changed plan is a new event.
//	started     the run, so that each run that changes anything is visible.
//	step        the step and "done", whoever did it or found it done. For a step that was
//	            not done: the step, its state and the run.
//	verified    the watermark and the targets, regardless of which agent verified them.
//	incomplete  the same, plus the nodes that were left out and their reasons.
//	rejoined    the nodes that now subscribe to the returned node. Of two runs of one plan, the
//	            later may find half of it done; one that finds all of it done publishes nothing.
//	refused     the reason and the node.
//	failed, cancelled, ended   the run.

// announcePlan publishes recovery.planned.
func (r *run) announcePlan(p planner.Plan) {
	if r.tentative() {
		return
	}
	data := planned(p)
	detail := "estimate"
	if p.Fenced {
		b, err := json.Marshal(data)
		if err != nil {
			r.log.Error("cannot publish the event with the plan", "err", err)
			return
		}
		detail = events.Hash(string(b))
	}
	// These may differ between agents. They are not in the hash, so that the event is the same.
	data.Unsent, data.LeftOut = p.Unsent, clipped(p.LeftOut)
	r.publish(events.RecoveryPlanned, data, detail)
}

// Advised is the event of a plan that waits for an operator's approval. A changed plan
// is another event.
func Advised(agent string, at time.Time, p planner.Plan) (events.Event, error) {
	data := planned(p)
	data.Unsent, data.LeftOut = p.Unsent, clipped(p.LeftOut)
	return events.New(fact(p, events.RecoveryPlanned, "advised", p.Shape()), agent, at, data)
}

func planned(p planner.Plan) events.Planned {
	data := events.Planned{
		Plan: string(p.Kind), Node: p.Node, Survivors: p.Survivors, Shape: p.Shape(),
		Final: p.Fenced, Watermark: p.Watermark, Source: p.Source,
	}
	for _, l := range p.Lanes {
		data.Lanes = append(data.Lanes, events.PlannedLane{Target: l.Target, Source: l.Source, From: l.From, To: l.To, Rows: l.Rows})
	}
	for _, s := range p.Steps {
		data.Steps = append(data.Steps, events.PlannedStep{ID: s.ID, Kind: string(s.Kind), Node: s.Node, Target: s.Target})
	}
	return data
}

// announceStart publishes recovery.started once a step has changed something, or at least tried to. A run that only checks, or
// finds that another agent is doing the work, has not started anything.
func (r *run) announceStart() {
	r.start.Do(func() {
		unannounced := r.tentative()
		r.started.Store(true)
		if unannounced {
			r.announcePlan(r.initial)
		}
		r.publish(events.RecoveryStarted, events.Started{Plan: string(r.initial.Kind), Node: r.initial.Node, Run: r.id}, r.id)
	})
}

// announceStep publishes recovery.step. It skips a step that another agent is doing, because this agent would report that again
// in every pass of its main loop.
func (r *run) announceStep(o StepOutcome) {
	if o.State == StepYielded || o.State == StepAlready && r.tentative() {
		return
	}
	data := events.Step{
		Step: o.Step.ID, Kind: string(o.Step.Kind), Node: o.Step.Node, Target: o.Step.Target,
		Run: r.id, State: string(o.State), Attempts: o.Attempts, DurationMS: o.Duration.Milliseconds(),
		Evidence: clip(o.Evidence), Figures: o.Figures,
	}
	detail := []string{o.Step.ID, string(StepDone)}
	if !o.State.ok() {
		detail = []string{o.Step.ID, string(o.State), r.id}
		data.Error, data.Hint = text(o.Err), hintOf(o.Err)
	} else if o.Step.Kind == planner.StepCompare && o.State == StepDone {
		// Each healed link leads to another comparison with the same node, and all those plans have the same ID.
		detail = append(detail, r.id)
	}
	r.publish(events.RecoveryStep, data, detail...)
}

// announceVerified publishes the result right after the verify step, before the release. An agent that finishes the release
// after a crash would no longer know the result.
func (r *run) announceVerified() {
	if len(r.plan.Lanes) == 0 {
		return
	}
	data := events.Verified{
		Node: r.plan.Node, Source: r.plan.Source, Watermark: r.plan.Watermark, Survivors: r.plan.Survivors,
		Laggards: map[string]int64{}, PhasesMS: phases(r.all()), Run: r.id, Unsent: r.plan.Unsent,
		DurationMS: span(r.all()).Milliseconds(),
	}
	targets := []string{r.plan.Watermark.String()}
	for _, l := range r.plan.Lanes {
		targets = append(targets, l.Target)
		o := r.out[planner.StepID(r.plan.ID, planner.StepSubscribe, l.Source, l.Target)]
		if _, instead := o.Figures[FigureCompared]; l.Rows || instead {
			data.Rows = append(data.Rows, l.Target)
			continue
		}
		data.Laggards[l.Target] = o.Figures[FigureMissing]
		data.TransactionsRecovered += o.Figures[FigureMissing]
	}
	data.TransactionsApplied = sum(r.all(), FigureTransactions)
	data.RowsCompared = sum(r.all(), FigureCompared)
	data.RowsRepaired = sum(r.all(), FigureRepaired)
	data.Conflicts = eventConflicts(Conflicts(r.all()))
	r.announceResult(data, targets...)
}

// announceEnd publishes how the run of the plan ended. cause is why its context ended. A run that has started gets a closing
// event even if it has no result, such as a comparison after a rejoin.
func (r *run) announceEnd(o Outcome, cause error) {
	r.announceOutcome(o, cause)
	if !r.started.Load() || r.closed.Load() {
		return
	}
	state := string(StepDone)
	if o.State == Yielded || o.State == Cancelled {
		state = string(o.State)
	}
	r.publish(runend.Kind, runend.Ended{
		Plan: string(r.initial.Kind), Node: r.initial.Node, Run: r.id, State: state, DurationMS: o.Duration.Milliseconds(),
	}, r.id)
}

// closes reports whether an event of this kind tells how a run has ended.
func closes(k events.Kind) bool {
	return slices.Contains([]events.Kind{
		events.RecoveryVerified, events.RecoveryIncomplete, events.RecoveryFailed, events.RecoveryRefused, events.RecoveryCancelled,
		events.NodeRejoined, events.NodeDropped, events.LinkHealed, events.SchemaSynced,
	}, k)
}

func (r *run) announceOutcome(o Outcome, cause error) {
	switch o.State {
	case Verified, Incomplete:
		r.announceEqual(o)
	case Rejoined:
		r.announceRejoined(o)
	case Dropped:
		r.announceDropped(o.Plan)
	case Healed:
		if o.Plan.Kind == planner.Schema {
			r.announceSynced(o)
		} else {
			r.announceHealed(o)
		}
	case Failed:
		r.announceFailed(o)
	case Cancelled:
		if errors.Is(cause, ErrCancelled) {
			r.publish(events.RecoveryCancelled, r.failure(o), r.id)
		}
	case Nothing, Yielded:
	}
}

// announceEqual publishes the result of a recovery that found nothing missing, or nobody to compare with. A run that
// found all its fences in place is silent, because another run may have replayed a gap, and reported that.
func (r *run) announceEqual(o Outcome) {
	fences := map[StepState]bool{}
	for _, s := range o.Steps {
		if s.Step.Kind == planner.StepFence {
			fences[s.State] = true
		}
	}
	late := fences[StepAlready] && !fences[StepDone]
	if len(o.Plan.Lanes) > 0 || late && len(o.Plan.Uncompared) == 0 {
		return
	}
	r.announceResult(events.Verified{
		Node: o.Plan.Node, Watermark: o.Plan.Watermark, Survivors: o.Plan.Survivors, Unsent: o.Plan.Unsent,
		Laggards: map[string]int64{}, DurationMS: o.Duration.Milliseconds(), PhasesMS: phases(o.Steps), Run: r.id,
	}, o.Plan.Watermark.String())
}

func uncompared(p planner.Plan) (out []events.Uncompared) {
	for _, u := range p.Uncompared {
		out = append(out, events.Uncompared(u))
	}
	return out
}

// announceRejoined publishes node.rejoined if this run has re-enabled a subscription to the node. Otherwise either another agent
// did so and publishes the event, possibly for another plan, or the run only had leftovers to drop or rows to compare.
//
// A readmission or rebuild is completed by exactly one run. Consumers can distinguish it from a rejoin by the
// event's run field.
func (r *run) announceRejoined(o Outcome) {
	data := events.Rejoined{
		Node: o.Plan.Node, Survivors: o.Plan.Readers,
		DurationMS: o.Duration.Milliseconds(), PhasesMS: phases(o.Steps), Run: r.id,
	}
	switch {
	case r.rules.joinsAnew:
		data.Run = string(o.Plan.Kind)
		r.publish(events.NodeRejoined, data, r.id)
	case slices.ContainsFunc(o.Steps, func(s StepOutcome) bool { return s.Step.Kind == planner.StepUnfence && s.State == StepDone }):
		r.publish(events.NodeRejoined, data, o.Plan.Readers...)
	}
}

// announceFailed publishes recovery.failed; or recovery.refused when it was the
// planner that stopped the run.
func (r *run) announceFailed(o Outcome) {
	if refusal, ok := errors.AsType[*planner.Refusal](o.Err); ok {
		r.publish(events.RecoveryRefused, refused(r.initial.Kind, refusal), string(refusal.Reason), refusal.Node)
		return
	}
	r.publish(events.RecoveryFailed, r.failure(o), r.id)
}

// Refused is the event of a refusal. Agents that are refused for the same
// reason make one event of it.
func Refused(agent string, at time.Time, p planner.Plan, f *planner.Refusal) (events.Event, error) {
	return events.New(fact(p, events.RecoveryRefused, string(f.Reason), f.Node), agent, at, refused(p.Kind, f))
}

func refused(k planner.Kind, f *planner.Refusal) events.Refused {
	return events.Refused{
		Plan: string(k), Reason: string(f.Reason), Blocker: f.Node, Why: f.Why, Remedy: f.Remedy, Wait: f.Wait,
	}
}

// failure describes a run that did not get to its end.
func (r *run) failure(o Outcome) events.Failed {
	data := events.Failed{
		Plan: string(o.Plan.Kind), Node: o.Plan.Node, Reason: codeOf(o.Err), Error: text(o.Err), Hint: hintOf(o.Err),
		Retry: o.Replan, DurationMS: o.Duration.Milliseconds(), Run: r.id,
		TransactionsRecovered: sum(o.Steps, FigureTransactions),
		Unsent:                o.Plan.Unsent,
		Conflicts:             eventConflicts(Conflicts(o.Steps)),
	}
	if o.State == Cancelled {
		data.Reason = string(Cancelled)
	}
	for _, s := range o.Steps {
		if s.Err != nil && errors.Is(o.Err, s.Err) {
			data.Step, data.Kind, data.On = s.Step.ID, string(s.Step.Kind), s.Step.Node
			if f, ok := errors.AsType[*topology.Fault](s.Err); ok && f.Node != "" {
				data.On = f.Node
			}
			break
		}
	}
	return data
}

// Conflicts returns the conflicts of all steps together.
func Conflicts(steps []StepOutcome) (all topology.ConflictLog) {
	for _, s := range steps {
		if s.Conflicts != nil {
			all.Merge(*s.Conflicts)
		}
	}
	return all
}

// Limits on the conflicts in one event, which must stay well below the 64 KiB that every broker accepts. The
// journal has all conflicts.
const (
	maxEventCounts = 50
	maxEventRows   = 5
)

// eventConflicts is the part of the conflicts that an event has; nil when there were none.
func eventConflicts(all topology.ConflictLog) *events.Conflicts {
	if len(all.Counts) == 0 {
		return nil
	}
	first := all.First(maxEventRows)
	return &events.Conflicts{
		Total: all.Total(), Counts: first.Counts[:min(maxEventCounts, len(first.Counts))], First: first.Rows,
	}
}

func fact(p planner.Plan, k events.Kind, detail ...string) events.Fact {
	return events.Fact{
		Cluster: p.Cluster, Kind: k, Node: p.Node, Incarnation: p.Incarnation, Recovery: p.ID, Detail: detail,
	}
}

// publish publishes an event. The recovery goes on if that fails.
func (r *run) publish(k events.Kind, data any, detail ...string) {
	if !r.alive() {
		return
	}
	if closes(k) {
		r.closed.Store(true)
	}
	e, err := events.New(fact(r.initial, k, detail...), r.cfg.Agent, r.cfg.Now(), data)
	if err == nil {
		err = r.cfg.Publisher.Publish(e)
	}
	if err != nil {
		r.log.Error("cannot make or publish an event; replication and recoveries go on", "kind", k, "err", err)
	}
}

// all returns the step outcomes so far.
func (r *run) all() []StepOutcome {
	out := append([]StepOutcome(nil), r.past...)
	for _, s := range r.plan.Steps {
		if o, ok := r.out[s.ID]; ok {
			out = append(out, o)
		}
	}
	return out
}

// sum adds a figure up over the steps.
func sum(steps []StepOutcome, figure string) (n int64) {
	for _, s := range steps {
		n += s.Figures[figure]
	}
	return n
}

// phases is, for each kind of step, the time from the first one's beginning to
// the last one's end, in milliseconds.
func phases(steps []StepOutcome) map[string]int64 {
	byKind := map[string][]StepOutcome{}
	for _, s := range steps {
		byKind[string(s.Step.Kind)] = append(byKind[string(s.Step.Kind)], s)
	}
	out := map[string]int64{}
	for k, of := range byKind {
		out[k] = span(of).Milliseconds()
	}
	return out
}

// span is the time from the first step's beginning to the last one's end.
func span(steps []StepOutcome) time.Duration {
	var first, last time.Time
	for _, s := range steps {
		if s.Started.IsZero() {
			continue
		}
		if first.IsZero() || s.Started.Before(first) {
			first = s.Started
		}
		if end := s.Started.Add(s.Duration); end.After(last) {
			last = end
		}
	}
	return last.Sub(first)
}

// text formats an error for events and the journal.
func text(err error) string {
	if err == nil {
		return ""
	}
	return clip(err.Error())
}

// clip turns a text into one line of limited length, so that an event can be sent even if its error names thousands of keys.
func clip(t string) string {
	const most = 4000
	t = strings.ReplaceAll(t, "\n", "; ")
	if len(t) > most {
		t = strings.ToValidUTF8(t[:most], "") + " ..."
	}
	return t
}
