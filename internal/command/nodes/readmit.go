package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"healer/config"
	"healer/internal/repairs"
	"healer/internal/steps"
	"healer/planner"
	"healer/topology"
)

// readmitted is the result of `healer node readmit`.
type readmitted struct {
	Node   string `json:"node"`
	DryRun bool   `json:"dry_run"`
	// Identity is that of the server that answers for the node.
	Identity topology.Identity `json:"identity"`
	// FencedOff are the survivors whose fences do not name the lost server.
	FencedOff []string `json:"fenced_off_on"`
	// Evidence says whether it is the same server.
	Evidence []planner.Sign `json:"evidence"`
	// Needless is true if agents take the node back without this.
	Needless bool `json:"needless"`
	// Applied is the survivors' highest progress for the node.
	Applied topology.LSN `json:"applied"`
	// Readmitted is true once the fences name the server, or all rows are equal.
	Readmitted bool `json:"readmitted"`
	// Reunited says how the rows are made equal, if the node's log does not continue what the others
	// have applied of it.
	Reunited *reunited `json:"reunited,omitempty"`

	reunion *reunion
	fences  map[string]topology.Fence
	// agents is true if an agent answers.
	agents bool
}

// planReadmit collects the evidence whether the server that answers for a node is the one that the
// others were reading from. It refuses if a confirmation would not help.
func (m *mesh) planReadmit(ctx context.Context, node string, catchUp time.Duration) (*readmitted, error) {
	if err := errors.Join(m.known(node), m.readable(node)); err != nil {
		return nil, err
	}
	n, _ := m.seen.Node(node)
	if !n.Reachable {
		return nil, &topology.Fault{Code: "node_unreachable", Node: node, Hint: "start it first", Err: lastLine(n.Problem)}
	}
	r := &readmitted{Node: node, Identity: n.Identity, FencedOff: []string{}, Evidence: []planner.Sign{}, fences: map[string]topology.Fence{}, agents: len(m.agents) > 0}
	again, refusal, err := m.refusal(ctx, node)
	if err != nil {
		return nil, err
	}
	if refusal.Parted() {
		if r.reunion, err = m.planReunion(ctx, node, refusal.Why, catchUp); err == nil {
			r.Reunited = r.reunion.done
		}
		return r, err
	}
	r.Needless = refusal == nil
	if refusal != nil && (refusal.Reason != planner.IdentityUnknown || refusal.Wait) {
		return nil, refused(refusal)
	}
	seen, err := m.Engine.Recognise(ctx, m.seen, node)
	if err != nil {
		return nil, err
	}
	r.Evidence = append(r.Evidence, planner.Signs(node, seen)...)
	// Other causes of a refusal, which a confirmation does not remove.
	if refusal = again(r.name(seen)); refusal != nil {
		return nil, refused(refusal)
	}
	return r, nil
}

// refusal is why agents do not take the node back as it was last observed; nil if they do. again answers
// the same for another observation.
func (m *mesh) refusal(ctx context.Context, node string) (again func(topology.Observation) *planner.Refusal, r *planner.Refusal, err error) {
	t := planner.Trigger{Kind: planner.Rejoin, Node: node, Incarnation: "by hand"}
	pol := planner.Policy{Mode: planner.ModeAuto, Quorum: planner.Quorum(m.cfg.Detection.Quorum)}
	_, r, err = steps.Plan(ctx, m.Engine, t, m.seen, pol)
	return func(obs topology.Observation) *planner.Refusal {
		_, refusal := planner.Make(t, obs, pol)
		return refusal
	}, r, err
}

// name records the fences that name no server, and returns the observation as if they named the one
// that answers.
func (r *readmitted) name(obs topology.Observation) topology.Observation {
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

func refused(r *planner.Refusal) error {
	class := topology.Permanent
	if r.Wait {
		class = topology.Transient
	}
	return &topology.Fault{Class: class, Code: string(r.Reason), Node: r.Node, Hint: r.Remedy, Err: errors.New(r.Why)}
}

// readmit writes the server's identity into the fences. Agents then take it back as usual. If its log
// does not continue what the others have, it is taken back here, and the file with that name gets the versions
// of rows that were written on both sides and do not stand.
func (m *mesh) readmit(ctx context.Context, r *readmitted, repair *repairs.Repair, replaced string) error {
	if r.reunion != nil {
		r.reunion.repair = repair
		err := r.reunion.run(ctx, replaced)
		if r.Reunited.Saved = repair.Saved(); err != nil && r.Reunited.Saved != nil {
			fmt.Fprintln(r.reunion.out, r.Reunited.Saved.Note())
		}
		r.Readmitted = err == nil
		return err
	}
	for _, n := range r.FencedOff {
		if err := m.Engine.Name(ctx, n, r.fences[n], r.Identity); err != nil {
			return err
		}
	}
	r.Readmitted = true
	return nil
}

// write shows the evidence, the risk, and what was done.
func (r *readmitted) write(w io.Writer) error {
	if r.Reunited != nil {
		return r.Reunited.write(w, r.Node)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s is the server with system identifier %d, on timeline %d\n", r.Node, r.Identity.SystemID, r.Identity.Timeline)
	for _, s := range r.Evidence {
		mark := map[bool]string{true: "yes", false: "?"}[s.Holds]
		fmt.Fprintf(&b, "%-4s %s: %s\n", mark, s.Node, s.What)
	}
	switch {
	case len(r.FencedOff) == 0:
		fmt.Fprintf(&b, "there is nothing to confirm: no node is fenced off from %s as an unknown server\n", r.Node)
	case r.Readmitted && r.agents:
		fmt.Fprintf(&b, "%s counts as the server that was lost: the agents take it back (healer status); healer verify compares its rows with the others'\n", r.Node)
	case r.Readmitted:
		fmt.Fprintf(&b, "%s counts as the server that was lost: agents take it back as soon as they run\n", r.Node)
	case r.Needless:
		fmt.Fprintf(&b, "this proves that it is the same server: agents take %s back by themselves\n", r.Node)
	default:
		fmt.Fprintf(&b, "the risk: if it is another server, or an older state of this one, %s silently skip what it commits up to %s of its log, and its rows stay different; when in doubt: healer node rebuild %s --dry-run\n",
			strings.Join(r.FencedOff, " and "), r.Applied, r.Node)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// Readmit takes back a node whose log does not continue what the others have applied of it, like the
// command with --yes, and returns what it has done. The providers are those that an agent's engine knows, replaced
// is the file of --replaced-rows.
func Readmit(ctx context.Context, c *config.Config, node string, providers map[string]string, repair *repairs.Repair, replaced string) (string, error) {
	m, err := open(ctx, c, providers)
	if err != nil {
		return "", err
	}
	defer m.Close()
	r, err := m.planReadmit(ctx, node, time.Hour)
	if err != nil {
		return "", err
	}
	if r.reunion == nil {
		return "", &topology.Fault{Class: topology.Transient, Code: "not_parted", Node: node, Err: errors.New("nothing is wrong with it any more")}
	}
	if err := m.readmit(ctx, r, repair, replaced); err != nil {
		return "", err
	}
	var b strings.Builder
	err = r.write(&b)
	return b.String(), err
}
