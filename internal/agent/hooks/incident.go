package hooks

import (
	"cmp"
	"slices"
	"time"

	"healer/api"
	"healer/config"
)

const (
	// resolveAfter is how long a cause must be absent before it counts as resolved, so that a flapping cause is reported only
	// once.
	resolveAfter = 10 * time.Second
	// takeOverAfter is how long the other agents wait for the designated sender before they send a message themselves. The
	// sender may be unable to reach the service, or be restarting over and over.
	takeOverAfter = 30 * time.Second
)

// notice is the content of one message to a service.
type notice struct {
	Cluster string
	// Since is when the incident began.
	Since time.Time
	// Open are the alerts that are open after this notice. Raised are those among them that are new or are being sent again.
	// Ended are the alerts that have been resolved.
	Open, Raised, Ended []api.Alert
	// Reasons are all current reasons why the cluster is unhealthy, the worst first.
	Reasons []api.Reason
}

func (n notice) resolved() bool { return len(n.Open) == 0 }

// incident tracks, for one hook, why the cluster is unhealthy and what the service has been sent. It does no I/O and reads no
// clock.
type incident struct {
	config.Hook
	// lastSent is the last message that any agent has sent.
	lastSent api.Told
	// sure is true if this agent has sent that message and has been the designated sender ever since. Otherwise another agent
	// may have sent a later message and died before anybody learned of it, so all open alerts are sent again.
	sure bool
	// unheard is true until another agent has learned of this agent's last message.
	unheard bool

	reasons []api.Reason
	// began has, for each cause, the time since which it has been present without a break. It also has an entry for each state:
	// since when the cluster has been at least that bad, or has been healthy.
	began map[string]time.Time
	// seen has, for each cause of an open alert, the time when it was last present.
	seen map[string]time.Time
	// waiting is since when a message has been due but left to another agent.
	waiting time.Time
}

func rank(s api.State) int {
	return map[api.State]int{api.Unknown: 1, api.Degraded: 1, api.Critical: 2}[s]
}

// causeOf returns the key of a reason's cause. It includes the severity, so a cause that turns critical counts as a new one.
func causeOf(r api.Reason) string { return severity(r.State) + "/" + r.Cause }

// observe records the current reasons, which are sorted worst first, and forgets the causes that have been resolved.
func (in *incident) observe(now time.Time, reasons []api.Reason) {
	in.reasons = reasons
	holding := map[string]time.Time{}
	hold := func(what string) { holding[what] = cmp.Or(in.began[what], now) }
	for _, r := range in.concerning() {
		hold(causeOf(r))
		hold(string(api.Degraded))
		if r.State == api.Critical {
			hold(string(api.Critical))
		}
	}
	if len(holding) == 0 {
		hold(string(api.Healthy))
	}
	in.began = holding

	seen, alerts := map[string]time.Time{}, slices.Clone(alertsOf(in.lastSent)) // a copy, because the status still refers to the old slice
	for i, a := range alerts {
		alerts[i].Causes = slices.DeleteFunc(slices.Clone(a.Causes), func(cause string) bool {
			if _, holds := holding[cause]; holds {
				delete(in.seen, cause)
			}
			seen[cause] = cmp.Or(in.seen[cause], now)
			return now.Sub(seen[cause]) > resolveAfter
		})
	}
	in.seen, in.lastSent.Alerts = seen, listOf(alerts)
}

// concerning returns the reasons that are severe enough for this hook.
func (in *incident) concerning() []api.Reason {
	return slices.DeleteFunc(slices.Clone(in.reasons), func(r api.Reason) bool { return rank(r.State) < rank(api.State(in.From)) })
}

func (in *incident) lasted(now time.Time, what string, d time.Duration) bool {
	since, holds := in.began[what]
	return holds && now.Sub(since) >= d
}

// due returns the next message, and whether this agent should send it now. turn is true if this agent is the designated sender.
// If repeat is not 0, open alerts are sent again at that interval, for a service that expires them otherwise.
func (in *incident) due(now time.Time, turn bool, repeat time.Duration) (notice, bool) {
	in.sure = in.sure && turn
	n, due := in.news(now, turn && !in.sure)
	due = due || !n.resolved() && repeat > 0 && now.Sub(in.lastSent.At) >= repeat
	if turn || !due {
		in.waiting = time.Time{}
		return n, due
	}
	in.waiting = cmp.Or(in.waiting, now)
	return n, now.Sub(in.waiting) >= takeOverAfter
}

// news returns a notice with the changes since the last message. With again it also includes the unchanged alerts.
func (in *incident) news(now time.Time, again bool) (n notice, some bool) {
	n = notice{Since: in.lastSent.Since, Open: alertsOf(in.lastSent), Reasons: in.reasons}
	if _, well := in.began[string(api.Healthy)]; well {
		if !in.lasted(now, string(api.Healthy), resolveAfter) {
			return n, false
		}
		n.Open, n.Ended = nil, alertsOf(in.lastSent)
		return n, again || len(n.Ended) > 0
	}
	if again && !in.lasted(now, string(api.Degraded), in.After) {
		return n, false
	}
	var open, ended []api.Alert
	for _, a := range alertsOf(in.lastSent) {
		if len(a.Causes) == 0 {
			ended = append(ended, a)
			continue
		}
		open = append(open, a)
		if again {
			n.Raised = append(n.Raised, a)
		}
	}
	if a, raised := in.nextAlert(now); raised {
		open, n.Raised = append(open, a), append(n.Raised, a)
		if len(alertsOf(in.lastSent)) == 0 {
			n.Since = a.Since
		}
	}
	if len(open) == 0 { // only new causes remain: keep the last alert open until they have lasted long enough for their own
		return n, false
	}
	n.Open, n.Ended = open, ended
	return n, len(n.Raised)+len(n.Ended) > 0
}

// nextAlert builds an alert from the causes that have not been sent yet. It is raised once one of these causes has lasted for
// the hook's After, or the cluster has been in a worse state than the one sent for that long.
func (in *incident) nextAlert(now time.Time) (a api.Alert, raised bool) {
	untold := slices.DeleteFunc(in.concerning(), func(r api.Reason) bool {
		return slices.ContainsFunc(alertsOf(in.lastSent), func(told api.Alert) bool { return slices.Contains(told.Causes, causeOf(r)) })
	})
	for _, r := range untold {
		state := map[bool]api.State{false: api.Degraded, true: api.Critical}[r.State == api.Critical]
		since := in.began[causeOf(r)]
		if rank(state) > rank(worstOf(alertsOf(in.lastSent))) {
			since = in.began[string(state)]
		}
		if now.Sub(since) >= in.After {
			a, raised = api.Alert{State: state, Since: since}, true
			break
		}
	}
	for _, r := range untold {
		if rank(r.State) <= rank(a.State) && !slices.Contains(a.Causes, causeOf(r)) {
			a.Causes = append(a.Causes, causeOf(r))
		}
	}
	// Never reuse a name. An open alert that the agents have lost track of would suppress a new one with the same name.
	for at := a.Since; len(alertsOf(in.lastSent)) > 0 && (a.Name == "" || hasAlert(alertsOf(in.lastSent), a.Name)); at = at.Add(time.Second) {
		a.Name = at.UTC().Format("20060102T150405Z")
	}
	return a, raised
}

func hasAlert(all []api.Alert, name string) bool {
	return slices.ContainsFunc(all, func(a api.Alert) bool { return a.Name == name })
}

func worstOf(alerts []api.Alert) api.State {
	worst := api.Healthy
	for _, a := range alerts {
		if rank(a.State) > rank(worst) {
			worst = a.State
		}
	}
	return worst
}

// sent records a message. The recorded time is always later than that of the previous message, even if the agents' clocks
// differ.
func (in *incident) sent(now time.Time, n notice) {
	if !now.After(in.lastSent.At) {
		now = in.lastSent.At.Add(time.Millisecond)
	}
	in.lastSent = api.Told{State: worstOf(n.Open), Since: n.Since, At: now, Alerts: listOf(n.Open)}
	in.sure, in.unheard, in.waiting = true, true, time.Time{}
}

// learn adopts another agent's message if it is newer. If that agent did not know of this agent's last message, as after a
// network partition, the alerts of both are kept.
func (in *incident) learn(t api.Told) {
	if t.At.Equal(in.lastSent.At) {
		in.unheard = false
	}
	if !t.At.After(in.lastSent.At) {
		return
	}
	if len(alertsOf(t)) == 0 && rank(t.State) > 0 { // sent by an agent of an earlier version
		t.Alerts = &[]api.Alert{{State: t.State, Since: t.Since}}
	}
	for _, own := range alertsOf(in.lastSent) {
		if in.unheard && !hasAlert(alertsOf(t), own.Name) {
			t.Alerts = listOf(append(slices.Clip(alertsOf(t)), own))
			t.State, t.Since, t.At = worstOf(alertsOf(t)), cmp.Or(t.Since, own.Since), t.At.Add(time.Millisecond)
		}
	}
	in.lastSent, in.unheard = t, false
}

// alertsOf returns the open alerts of a message.
func alertsOf(t api.Told) []api.Alert {
	if t.Alerts == nil {
		return nil
	}
	return *t.Alerts
}

// listOf returns alerts as api.Told stores them: nil if there are none.
func listOf(alerts []api.Alert) *[]api.Alert {
	if len(alerts) == 0 {
		return nil
	}
	return &alerts
}
