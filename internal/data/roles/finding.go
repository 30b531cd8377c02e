package roles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/topology"
)

// Findings describes, for the primary, how each of the other nodes differs from it.
func (m Mesh) Findings(differences map[string][]Change) (found []topology.Finding) {
	remedy := "make the change on that node as a superuser, after SET default_transaction_read_only = off"
	if detail := describe(differences, true); detail != "" {
		found = append(found, topology.Finding{Code: "local_roles_differ", Detail: detail, Remedy: "if the difference is not intended, " + remedy})
	}
	if !m.Copy {
		remedy = "let agents copy roles and settings (docs/roles.md); or " + remedy
	}
	if detail := describe(differences, false); detail != "" {
		found = append(found, topology.Finding{Code: "roles_differ", Detail: detail, Remedy: remedy + "; or list the role under roles.local"})
	}
	return found
}

// Failure describes, for the primary, why a node's roles cannot be read or changed.
func Failure(node string, err error) topology.Finding {
	remedy := "fix this error; until then a failover may bring back old roles and passwords"
	if fault, ok := errors.AsType[*topology.Fault](err); ok && fault.Err != nil {
		err, remedy = fault.Err, cmp.Or(fault.Hint, remedy)
	}
	return topology.Finding{Code: "roles_differ", Detail: fmt.Sprintf("agents cannot compare or copy the roles on %s: %v", node, err), Remedy: remedy}
}

// missed has a remedy, because the agent no longer knows what has changed on its node if it was restarted during the term.
func missed(node string, primary reading) error {
	return &topology.Fault{
		Class: topology.Permanent, Code: "roles_differ", Node: node, Err: errors.New("this node has changes to roles from before the failover that the new primary lacks, so Healer does not overwrite its roles; pg_dumpall --roles-only on both shows the difference"),
		Hint: fmt.Sprintf("repeat those changes on %s; then, to let Healer overwrite the roles of %s, run there as a superuser: "+
			`BEGIN READ WRITE; SELECT healer_ddl.follow_roles(healer_ddl.followed() || '{"term": %d, "serial": 0}'); COMMIT`,
			primary.Primary, node, primary.Term),
	}
}

func describe(differences map[string][]Change, local bool) string {
	const most = 5
	var parts []string
	for _, node := range slices.Sorted(maps.Keys(differences)) {
		names := named(differences[node], local)
		if len(names) > most {
			names = append(names[:most], fmt.Sprintf("and %d more", len(names)-most))
		}
		if len(names) > 0 {
			parts = append(parts, fmt.Sprintf("a failover to %s would change %s", node, strings.Join(names, ", ")))
		}
	}
	return strings.Join(parts, "; ")
}

// named leaves out the properties of a role that a node lacks.
func named(changes []Change, local bool) (names []string) {
	whole := map[string]bool{}
	for _, c := range changes {
		whole[c.Role] = whole[c.Role] || c.Kind == kindRole
	}
	for _, c := range changes {
		switch {
		case c.Local != local, whole[c.Role] && c.Kind != kindRole:
		case c.Obstacle != "":
			names = append(names, fmt.Sprintf("%s (%s)", c, c.Obstacle))
		default:
			names = append(names, c.String())
		}
	}
	return names
}
