package api

import (
	"fmt"
	"slices"
)

// Reason is why a cluster is not healthy.
type Reason struct {
	// State is what this reason alone makes of the cluster.
	State State
	// Cause is shared by the reasons that follow from one fault, and stays the same on all agents while their texts change.
	Cause string
	// Text is as in Status.Reasons. Remedy is empty if the text has it, or if there is nothing to do.
	Text, Remedy string
}

// Explain returns the reasons of Assess with their causes and remedies, the worst first.
func Explain(s Status) []Reason {
	if s.At.IsZero() {
		return []Reason{{State: Unknown, Cause: "unobserved", Text: "the mesh has not been observed yet"}}
	}
	return explain(s, assessPrimary, assessMajority, assessRepairs, assessRecovery, assessControl, assessNodes, assessWitnesses, assessProgress,
		assessSlots, assessLinks, assessHarm, assessRecoverySlots, assessRows, assessNATS, assessGossip, assessCertificates, assessAgents)
}

func explain(s Status, checks ...func(Status) []Reason) []Reason {
	by := map[State][]Reason{}
	for _, check := range checks {
		for _, r := range check(s) {
			by[r.State] = append(by[r.State], r)
		}
	}
	return slices.Concat(by[Critical], by[Degraded])
}

func critical(cause, format string, args ...any) Reason {
	return Reason{State: Critical, Cause: cause, Text: fmt.Sprintf(format, args...)}
}

func degraded(cause, format string, args ...any) Reason {
	return Reason{State: Degraded, Cause: cause, Text: fmt.Sprintf(format, args...)}
}

func (r Reason) criticalIf(yes bool) Reason {
	if yes {
		r.State = Critical
	}
	return r
}

func (r Reason) remedy(text string) Reason {
	r.Remedy = text
	return r
}

// absence is the cause of all that goes with the loss of a node, until it is taken back.
func absence(node string) string { return "absent/" + node }
