package member

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/planner"
	"healer/postgres/conninfo"
	"healer/topology"
)

// Allowed returns the policy for a plan that is already approved, for example by an operator's command. Every other policy begins
// with this one, so that no plan ignores who may write.
func Allowed(c *config.Config) planner.Policy {
	return planner.Policy{Mode: planner.ModeAuto, Quorum: planner.Quorum(c.Detection.Quorum), OneWriter: c.Writers == config.WritersPrimary}
}

// Refused converts a refusal to an error with a hint. If its cause may be temporary, the error makes the running plan yield
// instead of fail.
func Refused(r *planner.Refusal) error {
	class := topology.Permanent
	if r.Wait {
		class = topology.Conflict
	}
	return codes.New(string(r.Reason)).On(r.Node).Class(class).Remedy(r.Remedy).Errorf("%s", r.Why)
}

// replan plans again, because the mesh may have changed during the wait for an operator or for the lock.
func (r *run) replan(ctx context.Context) error {
	r.seen = r.look(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	t := r.Trigger
	unforced := t.Kind == planner.Readmit && !t.Asked.Force
	if (unforced || r.Fill.Unattended) && r.keptOut(r.Observation) && !r.keptOut(r.seen) {
		return codes.New("not_parted").On(r.node).Conflict().
			Errorf("there is nothing left to do: the node has rejoined the cluster in the meantime")
	}
	if unforced {
		// If nothing seems wrong any more, that proves nothing: the node's WAL may simply have grown past the LSN that the
		// others have applied.
		p, refusal := planner.Make(t, r.seen, Allowed(r.Config))
		t.Asked.Force = refusal == nil && p.Empty()
	}
	p, refusal := planner.Make(t, r.seen, Allowed(r.Config))
	if refusal != nil {
		return Refused(refusal)
	}
	if p.Shape() != r.Plan.Shape() || p.Resumed != r.Plan.Resumed {
		return codes.New("plan_changed").On(r.node).Conflict().Remedy("run the command again").
			Errorf("the state of the cluster has changed since the plan was made")
	}
	r.Plan.Removes = p.Removes
	return nil
}

// inOrder calls the functions until one fails.
func inOrder(ctx context.Context, all ...func(context.Context) error) error {
	for _, do := range all {
		if err := do(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) keptOut(obs topology.Observation) bool {
	return planner.World{Observation: obs}.Fenced(r.node)
}

// connections refuses a --connection option that names an unknown node, or has the address of a different node.
func (r *run) connections(context.Context) error {
	address := func(dsn string) [3]string {
		p, _ := conninfo.ParseStored(dsn) // what cannot be parsed here is left to the server
		return [3]string{p.Host(), cmp.Or(p.Get("port"), "5432"), p.Database()}
	}
	for name, given := range r.Fill.Connections {
		if _, known := r.Config.Node(name); !known {
			return fmt.Errorf("--connection %s: no node has that name; give one of %s", name, strings.Join(r.seen.Names(), ", "))
		}
		for _, n := range r.Config.Nodes {
			if at := address(given); n.Name != name && at[0] != "" && at == address(n.DSN) {
				return fmt.Errorf("--connection %s points to the wrong node: host %s, port %s belongs to %s", name, at[0], at[1], n.Name)
			}
		}
	}
	return nil
}
