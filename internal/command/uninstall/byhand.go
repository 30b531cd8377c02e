package uninstall

import (
	"context"
	"fmt"
	"slices"

	"healer/topology"
)

// The kinds of what only a person can decide.
const (
	kindSubscription = "subscription"
	kindRows         = "rows"
)

// compare is the advice about rows that may differ, while the program is still installed.
const compare = "healer verify --repair --dry-run compares all nodes, without agents"

// obstacle is why something cannot be removed. With --force a person has to decide about what is
// left; an obstacle that leaves nothing cannot be forced.
type obstacle struct {
	// Fault is nil if another obstacle reports the same.
	*topology.Fault
	left []thing
	// fence is the mark that is removed while its subscription stays disabled.
	fence string
}

// unless returns the obstacle without its fault if another one reports the same.
func (o obstacle) unless(told bool) obstacle {
	if told {
		o.Fault = nil
	}
	return o
}

// leave removes from the work what must not be done, and lists it as left. It returns the obstacles
// that cannot be forced.
func (w *work) leave(no []obstacle) (hard []obstacle) {
	for _, o := range no {
		if len(o.left) == 0 {
			hard = append(hard, o)
			continue
		}
		w.Left = append(w.Left, o.left...)
		for _, l := range o.left {
			w.Removed = slices.DeleteFunc(w.Removed, func(t thing) bool {
				return l.Kind == kindPublication && t.Kind == l.Kind && t.Node == l.Node && t.Name == l.Name
			})
		}
		for i, t := range w.Removed {
			if o.fence != "" && t.Kind == kindFence && t.Node == o.left[0].Node && t.fence.Mark == o.fence {
				w.Removed[i] = thing{Node: t.Node, Kind: kindMark, Name: o.fence, about: t.fence.Origin}
			}
		}
	}
	return hard
}

// disabled is a subscription that stays disabled, with the statements to enable or drop it.
func (m *observed) disabled(ctx context.Context, node string, f topology.Fence, why *topology.Fault) ([]thing, error) {
	if f.Subscription == "" {
		return []thing{{Node: node, Kind: kindSubscription, Name: "to " + f.Origin, Why: "the subscription no longer exists"}}, nil
	}
	enable, drop, err := m.Engine.ByHand(ctx, node, f.Subscription)
	if err != nil {
		return nil, err
	}
	return []thing{{
		Node: node, Kind: kindSubscription, Name: f.Subscription, Why: "it stays disabled: " + why.Err.Error(),
		ByHand: fmt.Sprintf("on %s, once %s is back with all its data and slots: %s; or, if it is gone for good: %s", node, f.Origin, enable, drop),
	}}, nil
}
