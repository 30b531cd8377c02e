package hooks

import (
	"time"

	"healer/api"
	"healer/config"
)

// calm is how long the cluster must be well before an incident is over, so that one which comes and
// goes stays a single incident.
const calm = 10 * time.Second

// notice is one message to a service.
type notice struct {
	// State is healthy when the incident is over. Was is what the service was told before: healthy at
	// the beginning of an incident, empty if no agent remembers.
	State, Was api.State
	Since      time.Time
	Cluster    string
	Reasons    []string
}

func (n notice) resolved() bool { return n.State == api.Healthy }

// incident follows the cluster's state for one hook. It does no I/O and reads no clock.
type incident struct {
	config.Hook
	// told is the last message of any agent.
	told api.Told
	// began has, for each state, since when the cluster has been at least so bad; for healthy, since when
	// it has been well.
	began map[api.State]time.Time
}

func rank(s api.State) int {
	return map[api.State]int{api.Unknown: 1, api.Degraded: 1, api.Critical: 2}[s]
}

// observe notes the state, and returns the worst one that has lasted long enough; empty if none has.
func (in *incident) observe(now time.Time, s api.State) (lasting api.State) {
	bad := rank(s) >= rank(api.State(in.From))
	for _, c := range []struct {
		state api.State
		holds bool
		after time.Duration
	}{{api.Healthy, !bad, calm}, {api.Degraded, bad, in.After}, {api.Critical, s == api.Critical, in.After}} {
		since, known := in.began[c.state]
		switch {
		case !c.holds:
			delete(in.began, c.state)
		case !known:
			in.began[c.state] = now
		case now.Sub(since) >= c.after:
			lasting = c.state
		}
	}
	return lasting
}

// due returns the message that the lasting state calls for. An incident is told when it begins, when it
// turns critical and when it is over; and every so often to a service that forgets it otherwise.
func (in *incident) due(now time.Time, lasting api.State, repeat time.Duration) (notice, bool) {
	n := notice{State: lasting, Was: in.told.State, Since: in.told.Since}
	open := rank(n.Was) > 0
	switch {
	case lasting == api.Healthy:
		return n, n.Was != api.Healthy
	case rank(lasting) > rank(n.Was):
		if !open {
			n.Since = in.began[api.Degraded]
		}
		return n, true
	}
	n.State = n.Was
	return n, open && repeat > 0 && now.Sub(in.told.At) >= repeat
}

// sent notes a message. Its time orders it after those of other agents, whatever their clocks say.
func (in *incident) sent(now time.Time, n notice) {
	if !now.After(in.told.At) {
		now = in.told.At.Add(time.Millisecond)
	}
	in.told = api.Told{State: n.State, Since: n.Since, At: now}
}

// learn takes over a later message of another agent.
func (in *incident) learn(t api.Told) {
	if t.At.After(in.told.At) {
		in.told = t
	}
}
