package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/workflow/gap"
	"healer/planner"
)

// checkPreparedXacts refuses a gap that begins or ends between a PREPARE TRANSACTION of the lost node and its commit. If only
// the source has the prepared transaction, the target's progress would pass the PREPARE, and COMMIT PREPARED would later find
// nothing. If only the target has it, it holds locks on rows that the gap writes.
func (r *Run) checkPreparedXacts(ctx context.Context, p planner.Plan, l *gap.Laggard) error {
	var held [2]preparedOn
	err := parallel.Each([]string{l.Source, l.Target}, func(i int, node string) error {
		_, sub, err := r.Subscription(node, p.Node)
		if err != nil {
			return err
		}
		xids, err := r.engine.Prepared(ctx, node, sub)
		held[i] = preparedOn{node: node, subscription: sub.ID, xids: xids}
		return err
	})
	if err != nil {
		return err
	}
	there, here := held[0].without(held[1]), held[1].without(held[0])
	if len(there.xids)+len(here.xids) == 0 {
		return nil
	}
	remedies := append(there.by("COMMIT PREPARED", "or ROLLBACK PREPARED: follow what your application's transaction manager has decided for it"), here.by("ROLLBACK PREPARED", "the recovery then replays it if it was committed")...)
	return codes.New("prepared_open").On(l.Target).Remedy(strings.Join(remedies, "; ")).
		Errorf("the recovery of %[1]s cannot go on, because %[2]s and %[3]s do not hold the same open prepared "+
			"transactions from it: transaction IDs %[4]q on %[2]s, and %[5]q on %[3]s",
			p.Node, l.Source, l.Target, held[0].xids, held[1].xids)
}

// preparedOn are the lost node's prepared transactions on a survivor.
type preparedOn struct {
	node         string
	subscription uint32
	xids         []string
}

// without returns the prepared transactions that the other survivor does not have.
func (d preparedOn) without(o preparedOn) preparedOn {
	d.xids = slices.DeleteFunc(slices.Clone(d.xids), func(x string) bool { return slices.Contains(o.xids, x) })
	return d
}

// maxRemedies is how many statements a hint has.
const maxRemedies = 5

// by returns the statements that end these prepared transactions. An apply worker builds the GID from its subscription's OID
// and the transaction ID on the publisher.
func (d preparedOn) by(statement, besides string) []string {
	var out []string
	for _, x := range d.xids[:min(len(d.xids), maxRemedies)] {
		out = append(out, fmt.Sprintf("on %s: %s 'pg_gid_%d_%s' (%s)", d.node, statement, d.subscription, x, besides))
	}
	if left := len(d.xids) - len(out); left > 0 {
		out = append(out, fmt.Sprintf("and %d more on %s", left, d.node))
	}
	return out
}
