package nodes

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

// silentWait is how long a command waits for a node's lock before it says so. A run that has just ended may still hold it.
const silentWait = 200 * time.Millisecond

// awaitTurn takes the node's lock and reads the cluster again, so that no plan is made from another run's unfinished work. It
// reports whether the node was taken back meanwhile. A dry run neither waits nor keeps the lock.
func (m *observed) awaitTurn(cmd *cobra.Command, node string, limit time.Duration, dryRun bool) (takenBack bool, err error) {
	if n, _ := m.seen.Node(node); !n.Reachable {
		return false, nil // the planner says what to do about that
	}
	ctx, say := cmd.Context(), cmd.ErrOrStderr()
	m.unlock, err = member.Lock(ctx, m.Servers[node], silentWait)
	if errors.Is(err, member.ErrLocked) {
		if dryRun {
			fmt.Fprintf(say, "%s: %v right now, so what follows may be out of date\n", node, member.ErrLocked)
			return false, nil
		}
		fmt.Fprintf(say, "%s: %v; waiting up to %s for that run, which goes on if you interrupt this command\n", node, member.ErrLocked, limit)
		m.unlock, err = member.Lock(ctx, m.Servers[node], limit)
		m.agents = reach.Answering(ctx, m.Config)
	}
	if err != nil || dryRun {
		m.endTurn()
		return false, err
	}
	wasOut := m.keptOut(node)
	m.seen = m.Mesh.Observe(ctx)
	return wasOut && !m.keptOut(node) && m.readByAll(node), ctx.Err()
}

func (m *observed) keptOut(node string) bool { return planner.World{Observation: m.seen}.Fenced(node) }

// readByAll reports whether every other node is seen to have an enabled subscription to the node.
func (m *observed) readByAll(node string) bool {
	return !slices.ContainsFunc(m.others(node), func(n topology.NodeState) bool {
		sub, _ := n.From(node)
		return !sub.Enabled
	})
}

// endTurn releases the node's lock, if the command has it.
func (m *observed) endTurn() {
	if m.unlock != nil {
		m.unlock()
		m.unlock = nil
	}
}

// Close releases the lock and the cluster.
func (m *observed) Close() {
	m.endTurn()
	m.Cluster.Close()
}

// confirm asks the operator. It releases the lock first, or a question that nobody answers would keep the agents from healing the
// node. The run takes the lock again, and checks that its plan still holds.
func (m *observed) confirm(cmd *cobra.Command, node, warning string, show func(io.Writer)) error {
	m.endTurn()
	return cli.Confirm(cmd, node, warning, show)
}

// writeJoined is the result of a command whose work another run has done.
func writeJoined(w io.Writer, node string) {
	fmt.Fprintf(w, "%s was already rejoined by an agent or another command, so this command's options were not used: healer recovery history shows that run\n", node)
}
