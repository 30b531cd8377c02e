package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/repairs"
	"healer/internal/repairs/permit"
	"healer/planner"
	"healer/topology"
)

// errOtherNews ends a readmission because something else comes first.
var errOtherNews = errors.New("another node was lost or found again, or an operator has given another order")

// readmit takes back a refused node by making its rows and the others' equal. That may take long, and
// ends when a loss has to be healed first: the next attempt finds most rows equal.
func (a *Agent) readmit(ctx context.Context, p planner.Plan) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	go a.whileUnchanged(ctx, p.Node, end)
	a.log.Warn("a node that lacks transactions which others have of it is taken back: all rows are compared", "node", p.Node)
	repair := a.repairs.Begin(repairs.Purpose{Work: permit.Readmit, Node: p.Node, Recovery: p.ID})
	said, err := a.readmitter(ctx, p.Node, a.engine.Providers(), repair)
	if err == nil {
		a.notes.Attempts.Succeeded(p.ID)
		a.log.Warn("the node is taken back", "node", p.Node, "report", said)
		return
	}
	soon := context.Cause(ctx) != nil
	a.notes.Attempts.Failed(p.ID, soon, time.Now())
	hint := ""
	var f *topology.Fault
	if errors.As(err, &f) {
		hint = f.Hint
	}
	a.log.Warn("the node is not taken back yet", "node", p.Node, "error", errors.Join(err, context.Cause(ctx)), "hint", hint)
}

// whileUnchanged ends the work once the lost nodes are not the same as at its beginning, or an operator
// stops what concerns the node.
func (a *Agent) whileUnchanged(ctx context.Context, node string, end context.CancelCauseFunc) {
	lost := a.lost()
	tick := time.NewTicker(activePause)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			pol := a.orders().For(node, a.view.observation())
			if !slices.Equal(lost, a.lost()) || pol.Paused || pol.Cancelled || slices.Contains(pol.Maintenance, node) {
				end(errOtherNews)
				return
			}
		}
	}
}
