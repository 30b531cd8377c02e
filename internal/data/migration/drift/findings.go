// Package drift finds differences between the nodes' schemas, and tables that are written to but not replicated. A command reads
// them once. An agent watches them continuously, and distinguishes new ones from those that existed when it first looked.
package drift

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/topology"
)

// Report lists the problems found in the schemas.
type Report struct {
	Differences []ddl.Difference
	Unpublished []Unpublished
}

// Unpublished is a table that no node publishes.
type Unpublished struct {
	Table topology.TableName
	// Written are the nodes whose statistics show writes to the table.
	Written []string
	// Remedy is the instruction for publishing the table.
	Remedy string
}

// named is the maximum number of objects that a finding lists.
const named = 5

// Findings returns the schema problems to report for one node. A difference is attributed to the nodes that lack the object, or
// else to those whose version differs from the most common one.
func (r Report) Findings(node string) (out []topology.Finding) {
	var differences, tables []string
	for _, d := range r.Differences {
		if text := describe(d, node); text != "" {
			differences = append(differences, text)
		}
	}
	if len(differences) > 0 {
		out = append(out, codes.New("schema_differs").Findingf("the schema differs: %s", some(differences, "; ")))
	}
	remedy := ""
	for _, u := range r.Unpublished {
		if len(u.Written) > 0 && u.Written[0] == node {
			tables = append(tables, u.Table.String())
			remedy = cmp.Or(remedy, u.Remedy)
		}
	}
	if len(tables) > 0 {
		out = append(out, codes.New("table_unpublished").Remedyf("%s; or list the table under schema.local", remedy).
			Findingf("rows are written to %s, which no node publishes", some(tables, ", ")))
	}
	return out
}

func some(all []string, separator string) string {
	text := strings.Join(all[:min(len(all), named)], separator)
	if len(all) > named {
		text += fmt.Sprintf("%sand %d more", separator, len(all)-named)
	}
	return text
}

// describe says how a node differs from the others. It is empty if the difference is not attributed to that node.
func describe(d ddl.Difference, node string) string {
	if slices.Contains(d.Missing, node) {
		return fmt.Sprintf("%s is only on %s", d.Object, strings.Join(slices.Sorted(maps.Keys(d.On)), ", "))
	}
	most := slices.MaxFunc(d.Groups, func(a, b []string) int { return len(a) - len(b) })
	if d.On[node] == nil || slices.Contains(most, node) {
		return ""
	}
	aspects := make([]string, len(d.Aspects))
	for i, a := range d.Aspects {
		aspects[i] = string(a)
	}
	text := fmt.Sprintf("%s differs from its definition on %s (%s)", d.Object, strings.Join(most, ", "), strings.Join(aspects, ", "))
	if own, other := d.On[node].Facts[catalog.Type], d.On[most[0]].Facts[catalog.Type]; own != other {
		text = fmt.Sprintf("%s has type %s here, but %s on %s", d.Object, own, other, strings.Join(most, ", "))
	}
	return text
}
