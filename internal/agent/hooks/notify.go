package hooks

import (
	"context"
	"slices"
	"time"

	"healer/api"
)

// notifyEvery is the time between two looks at the cluster, and between two tries of a message.
const notifyEvery = 5 * time.Second

// Notify tells the services of incidents, until ctx ends. statuses returns those of the agents that
// answer, this one included, in the order of the file. The first of them that has the hook sends; the
// others learn from its status what it has sent, so that they can take over.
func (h *Hooks) Notify(ctx context.Context, statuses func(context.Context) []api.Status) {
	if !slices.ContainsFunc(h.all, func(k *hook) bool { return k.service != nil }) {
		return
	}
	tick := time.NewTicker(notifyEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			h.notify(ctx, time.Now(), statuses(ctx))
		}
	}
}

func (h *Hooks) notify(ctx context.Context, now time.Time, all []api.Status) {
	worst := slices.MaxFunc(all, func(a, b api.Status) int { return rank(a.State) - rank(b.State) })
	for _, k := range h.all {
		if k.service == nil {
			continue
		}
		sender := k.learn(all)
		n, due := k.incident.due(now, k.incident.observe(now, worst.State), k.service.repeat())
		if due && sender == h.agent {
			n.Cluster, n.Reasons = worst.Cluster, worst.Reasons
			k.tell(ctx, n, now)
		}
		k.count(func(s *api.Hook) { s.Told = k.incident.told })
	}
}

// learn reads what the agents have sent, and returns the one whose turn it is.
func (k *hook) learn(all []api.Status) (sender string) {
	for _, s := range slices.Backward(all) {
		if i := slices.IndexFunc(s.Hooks, func(other api.Hook) bool { return other.Name == k.Name }); i >= 0 {
			k.incident.learn(s.Hooks[i].Told)
			sender = s.Agent
		}
	}
	return sender
}

// tell sends a message. One that fails stays due.
func (k *hook) tell(ctx context.Context, n notice, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, k.service.Timeout)
	defer cancel()
	if err := k.service.tell(ctx, n, now); err != nil {
		k.count(func(s *api.Hook) {
			if s.Problem != err.Error() {
				k.log.Warn("hook failed and is tried again", "state", n.State, "error", err)
			}
			s.Failed++
			s.Problem = err.Error()
		})
		return
	}
	k.incident.sent(now, n)
	k.count(func(s *api.Hook) { s.Done++; s.Problem = "" })
}
