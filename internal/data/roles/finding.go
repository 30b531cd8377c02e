package roles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Findings describes, for the primary, how each of the other nodes differs from it.
func (m Mesh) Findings(differences map[string][]Change) (found []topology.Finding) {
	remedy := "make the change on that node as a superuser, after SET default_transaction_read_only = off"
	if detail := describe(differences, true); detail != "" {
		found = append(found, codes.New("local_roles_differ").Remedyf("if the difference is not intended, %s", remedy).
			Findingf("%s", detail))
	}
	switch {
	case !m.Copy:
		remedy = "let agents copy roles and settings (docs/start/roles.md); or " + remedy
	case m.Advise:
		remedy = "set mode: auto, so that agents copy roles; or " + remedy +
			" (for a password, use the hash that pg_dumpall --roles-only prints on the primary)"
	}
	if detail := describe(differences, false); detail != "" {
		found = append(found, codes.New("roles_differ").Remedyf("%s; or list the role under roles.local", remedy).
			Findingf("%s", detail))
	}
	return append(found, m.openings(differences)...)
}

// openings describes the settings that let clients write on any node. Making them on all nodes is no remedy.
func (m Mesh) openings(differences map[string][]Change) []topology.Finding {
	resets := map[string]string{}
	for node, changes := range differences {
		for _, c := range changes {
			if c.opens {
				resets[c.reset(m.Servers[node].Database())] = c.String()
			}
		}
	}
	if len(resets) == 0 {
		return nil
	}
	names := slices.Compact(slices.Sorted(maps.Values(resets)))
	sql := strings.Join(slices.Sorted(maps.Keys(resets)), "; ")
	return []topology.Finding{codes.New("roles_differ").
		Remedyf("run on each node as a superuser: BEGIN READ WRITE; %s; COMMIT", sql).
		Findingf("clients can write on a node that is not the primary, because this is off: %s",
			strings.Join(names, ", "))}
}

// reset returns the statement that removes a setting.
func (p Property) reset(database string) string {
	who := "ALL"
	if p.Role != "" {
		who = postgres.Ident(p.Role)
	}
	if p.Kind == kindDatabaseSetting {
		who += " IN DATABASE " + postgres.Ident(database)
	}
	return "ALTER ROLE " + who + " RESET " + p.Name
}

// Failure describes, for the primary, why a node's roles cannot be read or changed.
func Failure(node string, err error) topology.Finding {
	remedy := "fix this error; until then a failover may bring back old roles and passwords"
	if fault, ok := errors.AsType[*topology.Fault](err); ok && fault.Err != nil {
		err, remedy = fault.Err, cmp.Or(fault.Hint, remedy)
	}
	return codes.New("roles_differ").Remedy(remedy).
		Findingf("agents cannot compare or copy the roles on %s: %v", node, err)
}

// missed is for a node whose changes agents cannot merge with the primary's. The remedy makes its state the oldest.
func missed(node string, primary reading) error {
	return codes.New("roles_differ").On(node).
		Remedyf("repeat those changes on %s; then, to let Healer overwrite the roles of %s, run there as a superuser: "+
			"BEGIN READ WRITE; SELECT healer_ddl.follow_roles(healer_ddl.followed() - 'term' - 'serial'); COMMIT",
			primary.Primary, node).
		Errorf("this node has changes to roles from before the failover that the new primary lacks, " +
			"so Healer does not overwrite its roles; pg_dumpall --roles-only on both shows the difference")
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
		case c.opens, c.Local != local, whole[c.Role] && c.Kind != kindRole:
		case c.Obstacle != "":
			names = append(names, fmt.Sprintf("%s (%s)", c, c.Obstacle))
		default:
			names = append(names, c.String())
		}
	}
	return names
}
