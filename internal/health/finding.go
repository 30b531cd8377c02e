package health

import (
	"slices"

	"healer/topology"
)

// Severity is how much a finding matters.
type Severity string

const (
	// Blocking means that a recovery which needs the node would be refused or impossible.
	Blocking Severity = "blocking"
	// Warning means that things work now, but may fail when they are needed.
	Warning Severity = "warning"
	// Info is what an operator should know.
	Info Severity = "info"
)

func (s Severity) rank() int { return slices.Index([]Severity{Blocking, Warning, Info}, s) }

// Finding is a problem with its remedy, in the form that healer doctor prints as JSON.
type Finding struct {
	// Node is empty if the finding concerns the whole cluster.
	Node     string   `json:"node,omitempty"`
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Detail   string   `json:"detail"`
	Remedy   string   `json:"remedy"`
	// unready is topology.Finding.Blocking: the node cannot take part in any recovery.
	unready bool
}

// ofNode gives findings a node and a severity.
func ofNode(n topology.NodeState, s Severity, found ...topology.Finding) (out []Finding) {
	for _, f := range found {
		out = append(out, Finding{Node: n.Name, Code: f.Code, Severity: s, Detail: f.Detail, Remedy: f.Remedy, unready: f.Blocking})
	}
	return out
}
