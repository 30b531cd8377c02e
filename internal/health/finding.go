package health

import (
	"slices"

	"healer/internal/codes"
	"healer/topology"
)

// Severity is how much a finding matters.
type Severity = codes.Severity

const (
	// Blocking means that a recovery which needs the node would be refused or impossible.
	Blocking Severity = "blocking"
	// Warning means that things work now, but may fail when they are needed.
	Warning Severity = "warning"
	// Info is what an operator should know.
	Info Severity = "info"
)

func rank(s Severity) int { return slices.Index([]Severity{Blocking, Warning, Info}, s) }

// Finding is the result of a check.
type Finding = codes.Report

// ofNode gives findings a node and a severity.
func ofNode(n topology.NodeState, s Severity, found ...topology.Finding) (out []Finding) {
	for _, f := range found {
		out = append(out, Finding{Node: n.Name, Code: f.Code, Severity: s, Detail: f.Detail, Remedy: f.Remedy, Unready: f.Blocking})
	}
	return out
}
