package agent

import (
	"maps"
	"slices"
	"time"

	"healer/config"
	"healer/control"
	"healer/detector"
	"healer/internal/workflow/member"
	"healer/planner"
)

// orders reports what operators allow, according to the configuration file and the commands that are in force.
type orders struct {
	*env
	control  *control.Store
	detector *detector.Detector
}

// current returns the orders as input for the planner.
func (ord *orders) current() planner.Orders {
	o := planner.Orders{Policy: ord.policy(), Approved: map[string][]string{}, MaintainedUntil: map[string]time.Time{}}
	for _, e := range ord.control.Entries() {
		if e.Kind == control.Maintenance {
			o.MaintainedUntil[e.Subject] = map[bool]time.Time{false: e.Until, true: e.At}[e.Ended]
		}
	}
	for _, e := range ord.control.Active(time.Now()) {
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

// suspended returns the nodes that are under maintenance.
func suspended(store *control.Store) map[string]detector.Suspension {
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

// adviceOnlyText explains why a cluster of two nodes without a witness is not healed automatically.
const adviceOnlyText = "with two nodes and no witness, an agent cannot tell a failed node from a network failure"

// adviceOnly reports whether mode auto has to be reduced to advise, because one of two nodes without a witness is not a
// majority. An operator can accept that risk with detection.quorum: half.
func (ord *orders) adviceOnly() bool {
	return len(ord.cfg.Nodes) == 2 && len(ord.cfg.Witnesses) == 0 && ord.cfg.Detection.Quorum == config.QuorumMajority &&
		ord.cfg.Mode == config.ModeAuto
}

// policy returns what operators currently allow.
func (ord *orders) policy() planner.Policy {
	p := member.Allowed(ord.cfg)
	p.Mode = planner.Mode(ord.cfg.Mode)
	p.Witnesses = len(ord.cfg.Witnesses)
	p.Rows = ord.cfg.Recovery.Fallback == config.CarryRows
	p.Readmit = ord.cfg.Recovery.Readmit == config.ReadmitByAgents
	p.HealLinks = ord.cfg.HealsLinks()
	p.Rebuild = ord.cfg.Recovery.Rebuild == config.ReadmitByAgents
	p.RebuildAfter = ord.cfg.Recovery.RebuildAfter
	if ord.adviceOnly() {
		p.Mode, p.Capped = planner.ModeAdvise, adviceOnlyText
	}
	for _, name := range ord.detector.Agents() {
		if _, ok := ord.cfg.Witness(name); ok {
			p.WitnessesAlive++
		}
	}
	p.Maintenance = ord.maintained()
	return p
}

// maintained returns the nodes under maintenance, sorted.
func (ord *orders) maintained() []string { return slices.Sorted(maps.Keys(suspended(ord.control))) }

// paused reports whether the healing of the node, or of all, is paused.
func (ord *orders) paused(node string) bool {
	return slices.ContainsFunc(ord.control.Active(time.Now()), func(e control.Entry) bool {
		return e.Kind == control.Pause && (e.Subject == "" || e.Subject == node)
	})
}

// cancelled reports whether an operator has cancelled the node's recovery.
func (ord *orders) cancelled(node string) bool { return len(ord.cancellations(node)) > 0 }

func (ord *orders) cancellations(node string) []control.Entry {
	var out []control.Entry
	for _, e := range ord.control.Active(time.Now()) {
		if e.Kind == control.Cancellation && control.PlanOf(e.Subject).Node == node {
			out = append(out, e)
		}
	}
	return out
}

// endCancellations ends the cancellations for nodes that are back in the mesh, so that they do not apply to the next loss of
// the node.
func (ord *orders) endCancellations(nodes []string) {
	for _, node := range nodes {
		for _, e := range ord.cancellations(node) {
			e.Ended, e.By, e.Reason = true, "healer", node+" has rejoined"
			if _, err := ord.control.Set(e, time.Now()); err != nil {
				ord.log.Warn("cannot clear the cancellation of a recovery although the node has rejoined", "node", node, "error", err)
			}
		}
	}
}
