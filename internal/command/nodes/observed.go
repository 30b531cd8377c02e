package nodes

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/reach"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

// observed is the cluster as the command has read it.
type observed struct {
	*reach.Cluster
	// agents has the status of each agent that answers, by node.
	agents map[string]api.Status
	seen   topology.Observation
	// unlock is set while the command holds a node's lock.
	unlock func()
}

// open opens the cluster and reads it. Afterwards every subscription's provider is known, except
// for nodes that are down.
func open(ctx context.Context, c *config.Config) (*observed, error) {
	err := reach.CanAsk(c)
	if err != nil {
		return nil, err
	}
	m := &observed{agents: reach.Answering(ctx, c)}
	known := reach.Known{Feeds: m.feeds(), Providers: map[string]string{}}
	for _, s := range m.agents {
		maps.Copy(known.Providers, s.Providers)
	}
	m.Cluster, err = reach.Open(c, known)
	if err != nil {
		return nil, err
	}
	m.seen = m.Mesh.Observe(ctx)
	if ctx.Err() != nil {
		m.Close()
		return nil, ctx.Err()
	}
	return m, nil
}

// feeds is which node reads from which slot, according to the agents: a node that is down cannot
// show it.
func (m *observed) feeds() map[string]map[string]string {
	out := map[string]map[string]string{}
	for _, s := range m.agents {
		for _, f := range s.Feeds {
			if out[f.Node] == nil {
				out[f.Node] = map[string]string{}
			}
			out[f.Node][f.Name] = f.For
		}
	}
	return out
}

// others are all nodes but this one.
func (m *observed) others(node string) []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(m.seen.Nodes), func(n topology.NodeState) bool { return n.Name == node })
}

// known refuses a node that the file does not have.
func (m *observed) known(node string) error {
	if _, ok := m.Config.Node(node); ok {
		return nil
	}
	return codes.New("node_unknown").Remedyf("the configured nodes are %s", strings.Join(m.Config.Names(), ", ")).
		Errorf("node %q is not in the configuration file of cluster %s", node, m.Config.Cluster)
}

// trigger is that of a command's plan, with what the agents say of the node.
func (m *observed) trigger(kind planner.Kind, node string, asked planner.Request) planner.Trigger {
	t := planner.Trigger{Kind: kind, Node: node, Incarnation: "by hand " + time.Now().UTC().Format(time.RFC3339Nano), Asked: asked}
	t.Asked.Verdicts = map[string]planner.State{}
	for agent, s := range m.agents {
		for _, n := range s.Nodes {
			if n.Name == node {
				t.Asked.Verdicts[agent] = planner.State(n.Life)
			} else if n.Life == api.LifeFailed && !slices.Contains(t.Lost, n.Name) {
				t.Lost = append(t.Lost, n.Name)
			}
		}
		for _, r := range s.Refusals {
			if refusal := (&planner.Refusal{Reason: planner.Reason(r.Reason), Why: r.Why}); r.Subject == node && refusal.Parted() {
				t.Asked.Refused = refusal
			}
		}
	}
	return t
}

// plan makes the plan of a trigger, and first reads what the planner needs for it.
func (m *observed) plan(ctx context.Context, t planner.Trigger) (planner.Plan, *planner.Refusal, error) {
	if err := m.known(t.Node); err != nil {
		return planner.Plan{}, nil, err
	}
	return workflow.Plan(ctx, m.Engine, t, m.seen, member.Allowed(m.Config))
}
