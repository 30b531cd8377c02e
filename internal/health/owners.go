package health

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/topology"
)

// schemaRights checks that agents have the privileges to apply schema changes on the node.
func schemaRights(f Facts, n topology.NodeState) []Finding {
	lacking := f.Servers[n.Name].SchemaGrants
	if len(lacking) == 0 {
		return nil
	}
	return []Finding{codes.New("schema_rights").On(n.Name).Remedy(strings.Join(lacking, "; ")).
		Reportf(Warning, "schema.heal is auto, but Healer's role cannot make schema changes here as the owners of the "+
			"tables, or publish new tables")}
}

// readmitRights checks that agents can recreate the node's subscriptions when they readmit one of its peers.
func readmitRights(f Facts, n topology.NodeState) []Finding {
	why := f.Servers[n.Name].CannotSubscribe
	if why == nil {
		return nil
	}
	return []Finding{codes.New("readmit_rights").On(n.Name).Remedy(why.Hint).
		Reportf(Warning, "recovery.readmit is auto, but agents could not readmit a promoted or restored node: %s",
			why.Err)}
}

// ownersCode warns of tables through which a role could gain Healer's privileges.
func ownersCode(f Facts, n topology.NodeState) []Finding {
	all := f.Servers[n.Name].Code
	if len(all) == 0 {
		return nil
	}
	detail := fmt.Sprintf("role %s could gain the privileges of Healer's role: table %s runs %s with the privileges of whoever reads or writes it",
		all[0].Role, all[0].Table, all[0].What)
	if len(all) > 1 {
		detail += fmt.Sprintf(", and there are %d more such uses", len(all)-1)
	}
	return []Finding{codes.New("owner_code").On(n.Name).
		Remedyf("if you trust that role with those privileges, add %q to schema.trust; "+
			"otherwise transfer its functions and tables to a role that you trust", all[0].Role).
		Reportf(Warning, "%s", detail)}
}

// untrustedOwners points out schema.trust before a migration fails because of it. It omits roles that another finding already
// mentions.
func untrustedOwners(f Facts) []Finding {
	var roles, named []string
	for _, s := range f.Servers {
		roles, named = append(roles, s.Untrusted...), append(named, s.Creators...)
		if len(s.Code) > 0 {
			named = append(named, s.Code[0].Role)
		}
	}
	slices.Sort(roles)
	roles = slices.DeleteFunc(slices.Compact(roles), func(role string) bool { return slices.Contains(named, role) })
	if len(roles) == 0 {
		return nil
	}
	return []Finding{codes.New("schema_trust").
		Reportf(Warning, "a migration by one of these roles is not replicated if a default, "+
			"a check constraint or an index calls a function that the role owns: %s", strings.Join(roles, ", "))}
}

// superuserCarries warns if Healer applies schema changes as a superuser. Every role that can create a table then becomes the
// owner of a replicated table, and could use that to become a superuser.
func superuserCarries(f Facts, n topology.NodeState) []Finding {
	roles := f.Servers[n.Name].Creators
	if len(roles) == 0 {
		return nil
	}
	return []Finding{codes.New("schema_superuser").On(n.Name).
		Reportf(Warning, "schema.heal is auto and Healer's role is a superuser, so these roles could gain superuser "+
			"privileges through a table that they own: %s", strings.Join(roles, ", "))}
}
