package health

import (
	"slices"

	"healer/topology"
)

// Severity is how much a finding matters.
type Severity string

const (
	// Blocking means that a recovery that needs the node is refused or impossible.
	Blocking Severity = "blocking"
	// Warning means that it works now, but may not when it is needed.
	Warning Severity = "warning"
	// Info is what an operator should know.
	Info Severity = "info"
)

func (s Severity) rank() int { return slices.Index([]Severity{Blocking, Warning, Info}, s) }

// Finding is a problem with its remedy, in the form that healer doctor prints as JSON.
type Finding struct {
	// Node is empty if it concerns the whole cluster.
	Node     string   `json:"node,omitempty"`
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Detail   string   `json:"detail"`
	Remedy   string   `json:"remedy"`
	// unready is topology.Finding.Blocking: the node takes part in no recovery at all.
	unready bool
}

// ofNode gives findings a node and a severity.
func ofNode(n topology.NodeState, s Severity, found ...topology.Finding) (out []Finding) {
	for _, f := range found {
		out = append(out, Finding{Node: n.Name, Code: f.Code, Severity: s, Detail: f.Detail, Remedy: f.Remedy, unready: f.Blocking})
	}
	return out
}
