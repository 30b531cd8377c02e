package member

import (
	"context"
	"slices"

	"healer/config"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// Recognition is the evidence on whether the server that answers for a node is the one from which the others were replicating. It
// is needed when that server's identity is missing from their fences, the records that Healer stores when it disables a
// subscription to a lost node.
type Recognition struct {
	Node string `json:"node"`
	// Identity is that of the server that answers for the node.
	Identity topology.Identity `json:"identity"`
	// FencedOff are the survivors whose fences do not name the lost server.
	FencedOff []string `json:"fenced_off_on"`
	// Evidence says whether it is the same server.
	Evidence []planner.Sign `json:"evidence"`
	// Needless is true if agents take the node back without a confirmation.
	Needless bool `json:"needless"`
	// Applied is the survivors' highest progress for the node.
	Applied topology.LSN `json:"applied"`

	fences map[string]topology.Fence
}

// Unexamined returns a Recognition for the node's current server, with no evidence yet on whether it is the same server as
// before.
func Unexamined(obs topology.Observation, node string) Recognition {
	n, _ := obs.Node(node)
	return Recognition{Node: node, Identity: n.Identity, FencedOff: []string{}, Evidence: []planner.Sign{}, fences: map[string]topology.Fence{}}
}

// Examine collects the evidence. It refuses if a confirmation would not let the node rejoin.
func (r *Recognition) Examine(ctx context.Context, c *config.Config, e *engine.Engine, obs topology.Observation) error {
	seen, err := e.Recognise(ctx, obs, r.Node)
	if err != nil {
		return err
	}
	r.Evidence = append(r.Evidence, planner.Signs(r.Node, seen)...)
	if _, refusal := planner.Make(planner.Trigger{Kind: planner.Rejoin, Node: r.Node}, r.name(seen), Allowed(c)); refusal != nil {
		return Refused(refusal)
	}
	return nil
}

// name records the fences that identify no server, and returns the observation as it would be if they identified the server
// that answers.
func (r *Recognition) name(obs topology.Observation) topology.Observation {
	obs.Nodes = slices.Clone(obs.Nodes)
	for i, n := range obs.Nodes {
		at := slices.IndexFunc(n.Fences, func(f topology.Fence) bool { return f.Origin == r.Node && !f.Identity.Known() })
		if at < 0 {
			continue
		}
		r.FencedOff, r.fences[n.Name] = append(r.FencedOff, n.Name), n.Fences[at]
		sub, _ := n.From(r.Node)
		r.Applied = max(r.Applied, sub.Progress)
		obs.Nodes[i].Fences = slices.Clone(n.Fences)
		obs.Nodes[i].Fences[at].Identity = topology.Identity{SystemID: r.Identity.SystemID, Timeline: r.Identity.Timeline}
	}
	return obs
}

// Confirm writes the server's identity into the fences. An ordinary rejoin then takes the node back.
func (r *Recognition) Confirm(ctx context.Context, e *engine.Engine) error {
	for _, n := range r.FencedOff {
		if err := e.Name(ctx, n, r.fences[n], r.Identity); err != nil {
			return err
		}
	}
	return nil
}
