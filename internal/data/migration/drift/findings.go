// Package drift finds where the schemas of the nodes differ, and the tables that take writes and are not replicated. A
// command reads them once; an agent watches them, and tells what is new from what it has found at first sight.
package drift

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/topology"
)

// The codes of findings.
const (
	CodeDiffers     = "schema_differs"
	CodeUnpublished = "table_unpublished"
)

// Report is what is amiss with the schemas.
type Report struct {
	Differences []ddl.Difference
	Unpublished []Unpublished
}

// Unpublished is a table that no node publishes.
type Unpublished struct {
	Table topology.TableName
	// Written are the nodes whose statistics have seen a write to it.
	Written []string
	// Remedy publishes it.
	Remedy string
}

// named is how many objects a finding names.
const named = 5

// Findings returns those of a node. A difference is that of the nodes that lack the object, or else of those that do not
// have the version of most.
func (r Report) Findings(node string) (out []topology.Finding) {
	var differences, tables []string
	for _, d := range r.Differences {
		if text := describe(d, node); text != "" {
			differences = append(differences, text)
		}
	}
	if len(differences) > 0 {
		out = append(out, topology.Finding{
			Code: CodeDiffers, Detail: "the schema differs: " + some(differences, "; "),
			Remedy: "healer schema diff; list under schema.local what differs on purpose",
		})
	}
	remedy := ""
	for _, u := range r.Unpublished {
		if len(u.Written) > 0 && u.Written[0] == node {
			if tables = append(tables, u.Table.String()); remedy == "" {
				remedy = u.Remedy
			}
		}
	}
	if len(tables) > 0 {
		out = append(out, topology.Finding{
			Code: CodeUnpublished, Detail: "rows are written to " + some(tables, ", ") + ", which no node publishes",
			Remedy: remedy + "; or list the table under schema.local",
		})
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

// describe says how a node departs from the others; it is empty if the difference is none of that node.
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
	text := fmt.Sprintf("%s is not as on %s (%s)", d.Object, strings.Join(most, ", "), strings.Join(aspects, ", "))
	if own, other := d.On[node].Facts[catalog.Type], d.On[most[0]].Facts[catalog.Type]; own != other {
		text = fmt.Sprintf("%s is %s, but %s on %s", d.Object, own, other, strings.Join(most, ", "))
	}
	return text
}
