package health

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Features are objects that may not work between servers of different major versions.
type Features struct {
	// Failover and Binary are the subscriptions with those options. Generated are the publications that send stored generated
	// columns.
	Failover  []string `json:"failover"`
	Binary    []string `json:"binary"`
	Generated []string `json:"generated"`
	// Columns are the published columns whose type accepts more values in later versions.
	Columns []Column `json:"columns"`
}

// Column is a published column; its table and its name are quoted.
type Column struct {
	Table string `json:"table"`
	Name  string `json:"name"`
	Type  string `json:"type"`
}

// extendedType is a type that has gained values which earlier versions cannot read.
type extendedType struct {
	since  int
	values string
	remedy string
}

// extendedTypes lists such types in the tested versions, according to the release notes.
func extendedTypes() map[string]extendedType {
	return map[string]extendedType{
		"interval": {since: 17, values: "infinity", remedy: "ALTER TABLE %[1]s ADD CHECK (isfinite(%[2]s)) on the newer servers"},
		"jsonpath": {since: 17, values: ".bigint() and other methods", remedy: "do not store such values in column %[2]s of %[1]s"},
	}
}

// mixedMajors reports features that cannot work between this server and nodes with other major versions. It skips pglogical and
// Spock, which have none of these options.
func mixedMajors(f Facts, n topology.NodeState) []Finding {
	major := n.Version / 10000
	newest, oldest := major, major
	for _, peer := range f.Observation.Nodes {
		if peer.Reachable && peer.Engine == "" {
			newest, oldest = max(newest, peer.Version/10000), min(oldest, peer.Version/10000)
		}
	}
	if !n.Reachable || n.Engine != "" || newest == oldest {
		return nil
	}
	x := f.Servers[n.Name].Features
	var out []Finding
	for _, sub := range n.Subscriptions {
		provider, ok := f.Observation.Node(sub.Provider)
		if !ok || !provider.Reachable {
			continue
		}
		theirs, name := provider.Version/10000, postgres.Ident(sub.Name)
		if slices.Contains(x.Failover, sub.Name) && theirs < 17 {
			out = append(out, codes.New("mixed_failover").On(n.Name).
				Remedyf("upgrade %s to PostgreSQL 17 or later", provider.Name).
				Reportf(Warning, "subscription %q has failover = true, which PostgreSQL %d on %s does not support: "+
					"its slot is not synchronized to that node's standbys", sub.Name, theirs, provider.Name))
		}
		if slices.Contains(x.Binary, sub.Name) && theirs != major {
			out = append(out, codes.New("mixed_binary").On(n.Name).
				Remedyf("ALTER SUBSCRIPTION %s SET (binary = false)", name).
				Reportf(Warning, "subscription %q requests binary format from PostgreSQL %d on %s, "+
					"but that format can differ between major versions", sub.Name, theirs, provider.Name))
		}
	}
	for _, pub := range x.Generated {
		if oldest < 18 && subscribed(f, n.Name, pub) {
			out = append(out, codes.New("mixed_generated").On(n.Name).
				Remedyf("ALTER PUBLICATION %s SET (publish_generated_columns = none), and let each node generate them",
					postgres.Ident(pub)).
				Reportf(Warning, "publication %q sends generated columns, which PostgreSQL %d does not support: its "+
					"apply workers stop if the column is generated there too, "+
					"and the values are missing when a recovery decodes its WAL", pub, oldest))
		}
	}
	return append(out, unreadableValues(n, x.Columns, major, newest)...)
}

// unreadableValues reports the columns in which newer servers may write values that this server cannot read.
func unreadableValues(n topology.NodeState, columns []Column, major, newest int) []Finding {
	var out []Finding
	for name, typ := range extendedTypes() {
		if major >= typ.since || newest < typ.since {
			continue
		}
		var where, remedies []string
		for _, c := range columns {
			if c.Type == name {
				where = append(where, c.Table+"."+c.Name)
				remedies = append(remedies, fmt.Sprintf(typ.remedy, c.Table, c.Name))
			}
		}
		if len(where) == 0 {
			continue
		}
		out = append(out, codes.New("mixed_values").On(n.Name).
			Remedyf("%s; or upgrade %s", strings.Join(remedies, "; "), n.Name).
			Reportf(Info, "PostgreSQL %d cannot read some values that newer versions can write to %s (type %s: %s): "+
				"such a row would stop its apply workers and any recovery",
				major, strings.Join(where, ", "), name, typ.values))
	}
	slices.SortFunc(out, func(a, b Finding) int { return strings.Compare(a.Detail, b.Detail) })
	return out
}
