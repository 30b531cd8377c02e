package hooks

import (
	"context"
	"slices"
	"time"

	"healer/api"
)

// notifyEvery is how often the cluster's status is checked, and how often a failed message is retried.
const notifyEvery = 5 * time.Second

// Notify reports incidents to the alerting services until ctx ends. statuses returns the status of each agent that answers,
// including this one, in the order of the configuration file. The first agent that has a hook is its designated sender. The
// others read from that agent's status what it has sent, so that they can take over.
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
			all := statuses(ctx)
			h.notify(ctx, time.Now(), all, reasonsOf(all))
		}
	}
}

func (h *Hooks) notify(ctx context.Context, now time.Time, all []api.Status, reasons []api.Reason) {
	for _, k := range h.all {
		if k.service == nil {
			continue
		}
		sender := k.learn(h.agent, all)
		k.incident.observe(now, reasons)
		if n, due := k.incident.due(now, sender == h.agent, k.service.repeat()); due {
			n.Cluster = all[0].Cluster
			k.send(ctx, n, now)
		} else if sender != h.agent {
			k.count(func(s *api.Hook) { s.Problem = "" })
		}
		k.count(func(s *api.Hook) { s.Told = k.incident.lastSent })
	}
}

// reasonsOf returns the reasons for every cause that any agent knows of, the worst first. For each cause it uses the wording of
// the first agent that reports it.
func reasonsOf(all []api.Status) (out []api.Reason) {
	by := map[string]string{}
	for _, s := range all {
		for _, r := range api.Explain(s) {
			if agent, known := by[causeOf(r)]; !known || agent == s.Agent {
				by[causeOf(r)], out = s.Agent, append(out, r)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b api.Reason) int { return rank(b.State) - rank(a.State) })
	return out
}

// learn reads what the other agents have sent, and returns the designated sender.
func (k *hook) learn(self string, all []api.Status) (sender string) {
	for _, s := range slices.Backward(all) {
		if i := slices.IndexFunc(s.Hooks, func(other api.Hook) bool { return other.Name == k.Name }); i >= 0 {
			sender = s.Agent
			if sender != self {
				k.incident.learn(s.Hooks[i].Told)
			}
		}
	}
	return sender
}

// send sends a message. If that fails, the message remains due.
func (k *hook) send(ctx context.Context, n notice, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, k.service.Timeout)
	defer cancel()
	if err := k.service.send(ctx, n, now); err != nil {
		k.count(func(s *api.Hook) {
			if s.Problem != err.Error() {
				k.log.Warn("hook failed; will retry", "state", worstOf(n.Open), "error", err)
			}
			s.Failed++
			s.Problem = err.Error()
		})
		return
	}
	k.incident.sent(now, n)
	k.count(func(s *api.Hook) { s.Done++; s.Problem = "" })
}
