package api

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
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
	return Reason{State: Critical, Cause: cause, Text: oneLine(fmt.Sprintf(format, args...))}
}

func degraded(cause, format string, args ...any) Reason {
	return Reason{State: Degraded, Cause: cause, Text: oneLine(fmt.Sprintf(format, args...))}
}

func (r Reason) criticalIf(yes bool) Reason {
	if yes {
		r.State = Critical
	}
	return r
}

func (r Reason) remedy(text string) Reason {
	r.Remedy = escapeNames(text)
	return r
}

// oneLine keeps a name with a line break from passing for a line of the status.
func oneLine(text string) string { return strings.NewReplacer("\n\t", " ", "\n", `\n`).Replace(text) }

// escapeNames does the same for a remedy, which may be SQL of several lines. PostgreSQL reads the escaped names.
func escapeNames(sql string) string {
	if !strings.Contains(sql, "\n") {
		return sql
	}
	return regexp.MustCompile(`'[^']*'|(?:"[^"]{0,63}")+`).ReplaceAllStringFunc(sql, func(quoted string) string {
		if quoted[0] != '"' || !strings.Contains(quoted, "\n") {
			return quoted
		}
		return "U&" + strings.NewReplacer(`\`, `\\`, "\n", `\000A`).Replace(quoted)
	})
}

// absence is the cause of all that goes with the loss of a node, until it is taken back.
func absence(node string) string { return "absent/" + node }
