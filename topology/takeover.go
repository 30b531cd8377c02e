package topology

import (
	"cmp"
	"slices"
)

// Takeover is the record on a server that Healer has disabled a subscription between two running nodes, in order to apply the
// provider's transactions itself. Any agent can finish that work.
type Takeover struct {
	// Cause is what had stopped the link.
	Cause CauseKind `json:"cause"`
	// From is the subscription's progress at the takeover. A relay advances it as it compares the relayed rows.
	From LSN `json:"from"`
	// Via is the third node from whose WAL the transactions are relayed; empty if they are read from the provider.
	Via string `json:"via,omitempty"`
}

// TakenOver reports whether Healer applies the provider's transactions instead of the subscription's apply worker.
func (s Subscription) TakenOver() bool { return s.Takeover.Cause != "" }

// Relayed reports whether Healer applies them from the WAL of a third node. The subscription is then enabled from time to time,
// to test whether it can reach its provider again.
func (s Subscription) Relayed() bool { return s.Takeover.Via != "" }

// RelayLock is the key of the advisory lock that a round of a relay holds on the subscriber.
func RelayLock(provider string) int64 { return RecoveryLock("relay\x00" + provider) }

// RelayedFlow returns the Flow of a relayed subscription.
func (s Subscription) RelayedFlow(subscriber string) Flow {
	return Flow{
		Provider: s.Provider, Subscriber: subscriber, Subscription: s.Name, State: FlowRelayed, Via: s.Takeover.Via,
		Cause: Cause{Kind: s.Takeover.Cause, Detail: "changes from " + s.Provider + " are relayed through " + s.Takeover.Via},
	}
}

// WithRelayed adds the links that are relayed.
func (fs Flows) WithRelayed(obs Observation) Flows {
	out := slices.Clone(fs)
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Relayed() {
				out = append(out, sub.RelayedFlow(n.Name))
			}
		}
	}
	slices.SortFunc(out, func(a, b Flow) int {
		return cmp.Or(cmp.Compare(a.Provider, b.Provider), cmp.Compare(a.Subscriber, b.Subscriber))
	})
	return out
}
