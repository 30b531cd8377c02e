// Package orders says what operators currently allow.
package orders

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/config"
	"healer/control"
	"healer/detector"
	"healer/internal/codes"
	"healer/internal/workflow/member"
	"healer/planner"
)

// Orders reports what operators allow, according to the configuration file and the commands that are in force.
type Orders struct {
	Config  *config.Config
	Log     *slog.Logger
	Control *control.Store
	// Agents returns the names of the running agents.
	Agents func() []string
}

// Current returns the orders as input for the planner.
func (ord *Orders) Current() planner.Orders {
	o := planner.Orders{Policy: ord.Policy(), Approved: map[string][]string{}, MaintainedUntil: map[string]time.Time{}}
	for _, e := range ord.Control.Entries() {
		if e.Kind == control.Maintenance {
			o.MaintainedUntil[e.Subject] = map[bool]time.Time{false: e.Until, true: e.At}[e.Ended]
		}
	}
	for _, e := range ord.Control.Active(time.Now()) {
		switch plan := control.PlanOf(e.Subject); e.Kind {
		case control.Pause:
			o.Paused = append(o.Paused, e.Subject)
		case control.QuorumWaiver:
			o.QuorumWaived = true
		case control.Cancellation:
			o.Cancelled = append(o.Cancelled, plan.Node)
		case control.Approval:
			o.Approved[plan.ID] = append(o.Approved[plan.ID], plan.Shape)
		}
	}
	return o
}

// Suspended returns the nodes that are under maintenance.
func Suspended(store *control.Store) map[string]detector.Suspension {
	out := map[string]detector.Suspension{}
	for _, e := range store.Active(time.Now()) {
		if e.Kind == control.Maintenance {
			out[e.Subject] = detector.Suspension{Until: e.Until, Text: maintenanceText(e)}
		}
	}
	return out
}

// maintenanceText says who has put a node into maintenance, and why.
func maintenanceText(e control.Entry) string {
	text := "it is under maintenance"
	if e.By != "" {
		text += " by " + e.By
	}
	if e.Reason != "" {
		text += " (" + e.Reason + ")"
	}
	return text
}

// AdviceOnlyText explains why a cluster of two nodes without a witness is not healed automatically.
const AdviceOnlyText = "with two nodes and no witness, an agent cannot tell a failed node from a network failure"

// AdviceOnly reports whether mode auto has to be reduced to advise, because one of two nodes without a witness is not a
// majority. An operator can accept that risk with detection.quorum: half.
func (ord *Orders) AdviceOnly() bool {
	pair := len(ord.Config.Nodes) == 2 && len(ord.Config.Witnesses) == 0
	return pair && ord.Config.Detection.Quorum == config.QuorumMajority && ord.Config.Mode == config.ModeAuto
}

// Policy returns what operators currently allow.
func (ord *Orders) Policy() planner.Policy {
	p := member.Allowed(ord.Config)
	p.Mode = planner.Mode(ord.Config.Mode)
	p.Witnesses = len(ord.Config.Witnesses)
	p.Rows = ord.Config.Recovery.Fallback == config.CarryRows
	p.Readmit = ord.Config.Recovery.Readmit == config.ReadmitByAgents
	p.HealLinks = ord.Config.HealsLinks()
	p.Rebuild = ord.Config.Recovery.Rebuild == config.ReadmitByAgents
	p.RebuildAfter = ord.Config.Recovery.RebuildAfter
	if ord.AdviceOnly() {
		p.Mode = planner.ModeAdvise
		p.Capped = AdviceOnlyText
	}
	for _, name := range ord.Agents() {
		if _, ok := ord.Config.Witness(name); ok {
			p.WitnessesAlive++
		}
	}
	p.Maintenance = ord.Maintained()
	return p
}

// Maintained returns the nodes under maintenance, sorted.
func (ord *Orders) Maintained() []string { return slices.Sorted(maps.Keys(Suspended(ord.Control))) }

// Paused reports whether the healing of the node, or of all, is paused.
func (ord *Orders) Paused(node string) bool {
	return slices.ContainsFunc(ord.Control.Active(time.Now()), func(e control.Entry) bool {
		return e.Kind == control.Pause && (e.Subject == "" || e.Subject == node)
	})
}

// Cancelled reports whether an operator has cancelled the node's recovery.
func (ord *Orders) Cancelled(node string) bool { return len(ord.Cancellations(node)) > 0 }

// Cancellations returns the orders that cancel the node's recovery.
func (ord *Orders) Cancellations(node string) []control.Entry {
	return slices.DeleteFunc(ord.Control.Active(time.Now()), func(e control.Entry) bool {
		return e.Kind != control.Cancellation || control.PlanOf(e.Subject).Node != node
	})
}

// EndCancellations ends the cancellations for nodes that are back in the mesh, so that they do not apply to the next
// loss of the node.
func (ord *Orders) EndCancellations(nodes []string) {
	for _, node := range nodes {
		for _, e := range ord.Cancellations(node) {
			e.Ended = true
			e.By = "healer"
			e.Reason = node + " has rejoined"
			if _, err := ord.Control.Set(e, time.Now()); err != nil {
				ord.Log.Warn("cannot clear the cancellation of a recovery although the node has rejoined",
					"node", node, "error", err)
			}
		}
	}
}

// UnknownNode rejects a command for a node that the configuration does not have.
func UnknownNode(c *config.Config, node string) error {
	return codes.New("node_unknown").Remedyf("name one of %s", strings.Join(c.Names(), ", ")).
		Errorf("node %q is not in the configuration file of cluster %s", node, c.Cluster)
}
