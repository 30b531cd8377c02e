package api

import (
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/topology"
)

// assessHarm: only an operator can mend such a finding. One that several nodes have is a single reason.
func assessHarm(s Status) (out []Reason) {
	var found []topology.Finding
	nodes := map[topology.Finding][]string{}
	for _, n := range s.Nodes {
		for _, f := range n.Findings {
			if !codes.Critical(f.Code) {
				continue
			}
			nodes[f] = append(nodes[f], n.Name)
			if !slices.Contains(found, f) {
				found = append(found, f)
			}
		}
	}
	for _, f := range found {
		out = append(out, critical(f.Code+"/"+nodes[f][0], "%s: %s (%s)", strings.Join(nodes[f], ", "), f.Detail, f.Code).remedy(f.Remedy))
	}
	return out
}
