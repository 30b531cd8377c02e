package health

import (
	"fmt"
	"strings"

	"healer/topology"
)

// schemaRights checks that agents can carry schema changes to the node.
func schemaRights(f Facts, n topology.NodeState) []Finding {
	lacking := f.Servers[n.Name].SchemaGrants
	if len(lacking) == 0 {
		return nil
	}
	return []Finding{{
		Node: n.Name, Code: "schema_rights", Severity: Warning,
		Detail: "schema.heal is auto, but Healer's role cannot make schema changes here as the owners of the tables, or publish new tables",
		Remedy: strings.Join(lacking, "; "),
	}}
}

// readmitRights checks that agents can make the node's subscriptions anew when they readmit one of its peers.
func readmitRights(f Facts, n topology.NodeState) []Finding {
	why := f.Servers[n.Name].CannotSubscribe
	if why == nil {
		return nil
	}
	return []Finding{{
		Node: n.Name, Code: "readmit_rights", Severity: Warning, Remedy: why.Hint,
		Detail: "recovery.readmit is auto, but agents could not take back a promoted or restored node: " + why.Err.Error(),
	}}
}

// ownersCode warns of the tables through which a role can get Healer's rights.
func ownersCode(f Facts, n topology.NodeState) []Finding {
	all := f.Servers[n.Name].Code
	if len(all) == 0 {
		return nil
	}
	detail := fmt.Sprintf("the role %s could get Healer's rights: table %s runs %s as whoever reads or writes it", all[0].Role, all[0].Table, all[0].What)
	if len(all) > 1 {
		detail += fmt.Sprintf(", and there are %d more such uses", len(all)-1)
	}
	return []Finding{{
		Node: n.Name, Code: "owner_code", Severity: Warning, Detail: detail,
		Remedy: fmt.Sprintf("if that role may have them, add %q to schema.trust; or give its functions and tables to a role that may", all[0].Role),
	}}
}

// superuserCarries warns that every role that can create a table becomes the owner of a replicated one.
func superuserCarries(f Facts, n topology.NodeState) []Finding {
	roles := f.Servers[n.Name].Creators
	if len(roles) == 0 {
		return nil
	}
	return []Finding{{
		Node: n.Name, Code: "schema_superuser", Severity: Warning,
		Detail: "schema.heal is auto and Healer's role is a superuser, so these roles could become one here through a table of theirs: " + strings.Join(roles, ", "),
		Remedy: "give Healer a role of its own with healer grants; or add them to schema.trust",
	}}
}
