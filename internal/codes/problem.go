package codes

import (
	"fmt"

	"healer/topology"
)

// Problem is one occurrence of a code. Errorf, Wrap, Findingf or Reportf completes it with what has happened.
type Problem struct {
	code, node, remedy string
	class              topology.Class
	unready            bool
}

// New returns a permanent problem of no particular node, with the standing remedy for the code.
func New(code string) *Problem { return &Problem{code: code, remedy: Remedy(code)} }

// On names the node that has the problem.
func (p *Problem) On(node string) *Problem {
	p.node = node
	return p
}

// Remedy replaces the standing remedy with one that fits this occurrence, such as SQL that names a table.
func (p *Problem) Remedy(text string) *Problem {
	p.remedy = text
	return p
}

// Remedyf is Remedy with a format.
func (p *Problem) Remedyf(format string, args ...any) *Problem {
	return p.Remedy(fmt.Sprintf(format, args...))
}

// Class says whether it makes sense to retry after the error.
func (p *Problem) Class(class topology.Class) *Problem {
	p.class = class
	return p
}

// Transient says that the error goes away without intervention.
func (p *Problem) Transient() *Problem { return p.Class(topology.Transient) }

// Conflict says that another agent or command holds something that the action needs.
func (p *Problem) Conflict() *Problem { return p.Class(topology.Conflict) }

// Unready says whether the finding keeps its node from taking part in any recovery.
func (p *Problem) Unready(is bool) *Problem {
	p.unready = is
	return p
}

// Wrap returns the problem as an error with that cause.
func (p *Problem) Wrap(cause error) *topology.Fault {
	return &topology.Fault{Class: p.class, Code: p.code, Node: p.node, Hint: p.remedy, Err: cause}
}

// Errorf is Wrap for the result of fmt.Errorf.
func (p *Problem) Errorf(format string, args ...any) *topology.Fault {
	return p.Wrap(fmt.Errorf(format, args...))
}

// Findingf returns the problem as a finding, for a list that belongs to a node.
func (p *Problem) Findingf(format string, args ...any) topology.Finding {
	return topology.Finding{Code: p.code, Detail: fmt.Sprintf(format, args...), Remedy: p.remedy, Blocking: p.unready}
}

// Reportf returns the problem as the result of a health check.
func (p *Problem) Reportf(s Severity, format string, args ...any) Report {
	detail := fmt.Sprintf(format, args...)
	return Report{Node: p.node, Code: p.code, Severity: s, Detail: detail, Remedy: p.remedy, Unready: p.unready}
}

// Severity is how much a finding matters. Package health has the values.
type Severity string

// Report is a finding with its node and severity, in the form that healer doctor prints as JSON.
type Report struct {
	// Node is empty if the finding concerns the whole cluster.
	Node     string   `json:"node,omitempty"`
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Detail   string   `json:"detail"`
	Remedy   string   `json:"remedy"`
	// Unready is topology.Finding.Blocking: the node cannot take part in any recovery.
	Unready bool `json:"-"`
}
