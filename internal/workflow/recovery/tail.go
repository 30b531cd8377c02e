package recovery

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// withdrawTail puts the progress of a fenced survivor back to the end of the lost primary's term, if it is beyond that. First it marks
// all of the survivor's rows for a comparison, since nothing else shows afterwards that it has applied more.
func (r *Run) withdrawTail(ctx context.Context, p planner.Plan, node string) (evidence string, _ error) {
	if !r.options.OneWriter || !term.Exposed(r.Observation(), node, p.Node) {
		return "", nil
	}
	obs, err := r.waiter.Refresh(ctx)
	n, _ := obs.Node(node)
	end, has := term.HasTail(obs.Nodes, n, p.Node)
	if err != nil || !has {
		return "", err
	}
	for _, on := range p.Survivors {
		if on == node {
			continue
		}
		if err := r.engine.Owe(ctx, on, node, p.Node); err != nil {
			return "", err
		}
	}
	sub, _ := n.From(p.Node)
	err = r.underOrigin(ctx, n, sub, func(s *apply.Session) error {
		if err := s.Rewind(ctx, end); err != nil {
			return err
		}
		return s.Leave(ctx)
	})
	if err == nil {
		_, err = r.engine.Flush(ctx, node)
	}
	return fmt.Sprintf("; LSN range (%s, %s] is left out, because %s committed it after it was replaced as the primary", end, sub.Progress, p.Node), err
}

// underOrigin calls do in a session that holds the subscription's replication origin.
func (r *Run) underOrigin(ctx context.Context, n topology.NodeState, sub topology.Subscription, do func(*apply.Session) error) error {
	conn, err := r.Session(ctx, n.Name)
	if err != nil {
		return err
	}
	session, err := apply.NewSession(ctx, conn, r.Repair.Target(n, sub.Provider, sub, r.Conflicts))
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return postgres.Wrap(n.Name, err)
	}
	defer func() { _ = session.Close(context.WithoutCancel(ctx)) }()
	return postgres.Wrap(n.Name, do(session))
}

// trusted returns the survivors whose rows may win the comparison of a gap. The rows of a tail are later than the gap's.
func (r *Run) trusted(survivors []string) []string {
	obs := r.Observation()
	rest := slices.DeleteFunc(slices.Clone(survivors), func(node string) bool { return term.Overwritten(obs, node) })
	if !r.options.OneWriter || len(rest) == 0 {
		return survivors
	}
	return rest
}

// sourceAgainstTails returns the survivor whose rows win when whole tables are compared; empty if all survivors are trusted. It
// prefers the primary, which is the first to have what clients write meanwhile.
func sourceAgainstTails(p planner.Plan, trusted, primaries []string) string {
	if len(trusted) == len(p.Survivors) {
		return ""
	}
	for _, node := range slices.Concat(primaries, trusted) {
		if _, lags := p.Lane(node); !lags && slices.Contains(trusted, node) {
			return node
		}
	}
	return ""
}
