package hooks

import (
	"cmp"
	"slices"
	"time"

	"healer/api"
	"healer/config"
)

const (
	// calm is how long a cause must be gone before it is over, so that one which comes and goes is told once.
	calm = 10 * time.Second
	// standInAfter is how long the other agents leave a message to the one whose turn it is. That may be unable to reach the service,
	// or be restarted again and again.
	standInAfter = 30 * time.Second
)

// notice is what a service is to be told.
type notice struct {
	Cluster string
	// Since is when the incident began.
	Since time.Time
	// Open are the alerts after this notice, Raised those of them that are new or told again, Ended those that are over.
	Open, Raised, Ended []api.Alert
	// Reasons are all that hold now, the worst first.
	Reasons []api.Reason
}

func (n notice) resolved() bool { return len(n.Open) == 0 }

// incident follows the cluster's reasons for one hook. It does no I/O and reads no clock.
type incident struct {
	config.Hook
	// told is the last message of any agent.
	told api.Told
	// sure is set while this agent has sent that message and kept the turn. Otherwise an agent may have died just after a message of
	// which nobody has learned, so all that is open is told again.
	sure bool
	// unheard is set while no other agent has learned of this one's last message.
	unheard bool

	reasons []api.Reason
	// began has since when each cause has held without a break; for a state, since when the cluster has been at least so bad, or well.
	began map[string]time.Time
	// seen has when each cause of an open alert last held.
	seen map[string]time.Time
	// waiting is since when a message has been left to another agent.
	waiting time.Time
}

func rank(s api.State) int {
	return map[api.State]int{api.Unknown: 1, api.Degraded: 1, api.Critical: 2}[s]
}

// causeOf makes a new cause of one that turns critical.
func causeOf(r api.Reason) string { return severity(r.State) + "/" + r.Cause }

// observe notes the reasons that hold now, the worst first, and forgets the causes that are over.
func (in *incident) observe(now time.Time, reasons []api.Reason) {
	in.reasons = reasons
	holding := map[string]time.Time{}
	hold := func(what string) { holding[what] = cmp.Or(in.began[what], now) }
	for _, r := range in.concerning() {
		hold(causeOf(r))
		if hold(string(api.Degraded)); r.State == api.Critical {
			hold(string(api.Critical))
		}
	}
	if len(holding) == 0 {
		hold(string(api.Healthy))
	}
	in.began = holding

	seen, alerts := map[string]time.Time{}, slices.Clone(in.told.Alerts) // the status has the old ones
	for i, a := range alerts {
		alerts[i].Causes = slices.DeleteFunc(slices.Clone(a.Causes), func(cause string) bool {
			if _, holds := holding[cause]; holds {
				delete(in.seen, cause)
			}
			seen[cause] = cmp.Or(in.seen[cause], now)
			return now.Sub(seen[cause]) > calm
		})
	}
	in.seen, in.told.Alerts = seen, alerts
}

// concerning are the reasons that are bad enough for the hook.
func (in *incident) concerning() []api.Reason {
	return slices.DeleteFunc(slices.Clone(in.reasons), func(r api.Reason) bool { return rank(r.State) < rank(api.State(in.From)) })
}

func (in *incident) lasted(now time.Time, what string, d time.Duration) bool {
	since, holds := in.began[what]
	return holds && now.Sub(since) >= d
}

// due returns the message for an agent whose turn it is or is not. repeat is for a service that forgets what it is not told again.
func (in *incident) due(now time.Time, turn bool, repeat time.Duration) (notice, bool) {
	in.sure = in.sure && turn
	n, due := in.news(now, turn && !in.sure)
	due = due || !n.resolved() && repeat > 0 && now.Sub(in.told.At) >= repeat
	if turn || !due {
		in.waiting = time.Time{}
		return n, due
	}
	in.waiting = cmp.Or(in.waiting, now)
	return n, now.Sub(in.waiting) >= standInAfter
}

// news is what has changed since the last message; with again, also what has not.
func (in *incident) news(now time.Time, again bool) (n notice, some bool) {
	n = notice{Since: in.told.Since, Open: in.told.Alerts, Reasons: in.reasons}
	if _, well := in.began[string(api.Healthy)]; well {
		if !in.lasted(now, string(api.Healthy), calm) {
			return n, false
		}
		n.Open, n.Ended = nil, in.told.Alerts
		return n, again || len(n.Ended) > 0
	}
	if again && !in.lasted(now, string(api.Degraded), in.After) {
		return n, false
	}
	var open, ended []api.Alert
	for _, a := range in.told.Alerts {
		if len(a.Causes) == 0 {
			ended = append(ended, a)
		} else if open = append(open, a); again {
			n.Raised = append(n.Raised, a)
		}
	}
	if a, raised := in.nextAlert(now); raised {
		if open, n.Raised = append(open, a), append(n.Raised, a); len(in.told.Alerts) == 0 {
			n.Since = a.Since
		}
	}
	if len(open) == 0 { // other causes have taken over, and the last alert stands for them until they have lasted
		return n, false
	}
	n.Open, n.Ended = open, ended
	return n, len(n.Raised)+len(n.Ended) > 0
}

// nextAlert has the causes that were not told. It is raised when one of them has lasted, or a state that is worse than what was told.
func (in *incident) nextAlert(now time.Time) (a api.Alert, raised bool) {
	untold := slices.DeleteFunc(in.concerning(), func(r api.Reason) bool {
		return slices.ContainsFunc(in.told.Alerts, func(told api.Alert) bool { return slices.Contains(told.Causes, causeOf(r)) })
	})
	for _, r := range untold {
		state := map[bool]api.State{false: api.Degraded, true: api.Critical}[r.State == api.Critical]
		since := in.began[causeOf(r)]
		if rank(state) > rank(worstOf(in.told.Alerts)) {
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
	// A name is not used twice: an alert that the agents have lost track of would mute the next one.
	for at := a.Since; len(in.told.Alerts) > 0 && (a.Name == "" || hasAlert(in.told.Alerts, a.Name)); at = at.Add(time.Second) {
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

// sent notes a message. Its time orders it after those of other agents, whatever their clocks say.
func (in *incident) sent(now time.Time, n notice) {
	if !now.After(in.told.At) {
		now = in.told.At.Add(time.Millisecond)
	}
	in.told = api.Told{State: worstOf(n.Open), Since: n.Since, At: now, Alerts: n.Open}
	in.sure, in.unheard, in.waiting = true, true, time.Time{}
}

// learn takes over a later message of another agent. If that did not know of this one's, as after a partition, the alerts of both stay.
func (in *incident) learn(t api.Told) {
	if t.At.Equal(in.told.At) {
		in.unheard = false
	}
	if !t.At.After(in.told.At) {
		return
	}
	if len(t.Alerts) == 0 && rank(t.State) > 0 { // of an agent of an earlier version
		t.Alerts = []api.Alert{{State: t.State, Since: t.Since}}
	}
	for _, own := range in.told.Alerts {
		if in.unheard && !hasAlert(t.Alerts, own.Name) {
			t.Alerts = append(slices.Clip(t.Alerts), own)
			t.State, t.Since, t.At = worstOf(t.Alerts), cmp.Or(t.Since, own.Since), t.At.Add(time.Millisecond)
		}
	}
	in.told, in.unheard = t, false
}
