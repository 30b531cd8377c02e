// Package roles gives the other nodes the primary's roles, with their passwords, memberships and settings, and the settings and
// privileges of the database. PostgreSQL replicates none of these logically, and fires no event trigger for them.
//
// Compare is pure. The changes are made by the function healer_ddl.follow_roles, which alone decides what Healer's role may do.
package roles

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The kinds of properties.
const (
	kindRole            = "role"
	kindAttribute       = "attribute"
	kindMembership      = "membership"
	kindPrivilege       = "privilege"
	kindSetting         = "setting"
	kindDatabaseSetting = "database setting"
	// kindDigest stands for a password whose hash Healer's role may not read.
	kindDigest = "digest"
)

const password = "PASSWORD"

// Property is one thing that is true of a role.
type Property struct {
	Kind string `json:"kind"`
	// Role is empty for what concerns all roles.
	Role string `json:"role"`
	// Name is that of the attribute, the group, the privilege on the database, or the parameter.
	Name string `json:"name"`
	// Grantor has granted a membership; empty for a superuser.
	Grantor string `json:"grantor"`
}

// String has no value, because a setting can be as secret as a password.
func (p Property) String() string {
	who := fmt.Sprintf("role %q", p.Role)
	switch {
	case p.Kind == kindRole:
		return who
	case p.Kind == kindMembership:
		return fmt.Sprintf("the membership of %s in %q", who, p.Name)
	case p.Kind == kindPrivilege:
		return fmt.Sprintf("%s on the database for %q", p.Name, cmp.Or(p.Role, "PUBLIC"))
	case p.Role != "":
		return p.Name + " of " + who
	case p.Kind == kindSetting:
		return p.Name + " of all roles"
	}
	return p.Name + " of the database"
}

// decidesWriters reports whether the property is a setting that overrides the one by which agents open and close nodes.
func (p Property) decidesWriters() bool {
	isSetting := p.Kind == kindSetting || p.Kind == kindDatabaseSetting
	return isSetting && strings.TrimPrefix(p.Name, "default_") == "transaction_read_only"
}

// Change makes a property as it is on the primary.
type Change struct {
	Property
	// Value is nil if the primary lacks the property.
	Value *string `json:"value"`
	// Local is set if the role is only compared.
	Local bool `json:"-"`
	// Obstacle is why agents cannot make the change, if that is known.
	Obstacle string `json:"-"`
	// opens is set if the property lets clients write on a node that is not the primary, so that no node should have it.
	opens bool
}

// due returns the changes that agents may try.
func due(changes []Change) []Change {
	return slices.DeleteFunc(slices.Clone(changes), func(c Change) bool { return c.Local || c.Obstacle != "" })
}

// Compare returns what a node needs to be like the primary, in the order in which to make it. local has the roles of roles.local.
func Compare(primary, node State, local []string) (changes []Change) {
	all := maps.Clone(node.properties)
	maps.Copy(all, primary.properties)
	for p := range all {
		opens := primary.opens(p, local) || node.opens(p, local)
		if !opens && !differs(p, primary, node) {
			continue
		}
		c := Change{Property: p, Local: isLocal(p, primary, node, local), opens: opens}
		if value, has := primary.properties[p]; has {
			c.Value = &value
		}
		if p.Kind == kindRole && c.Value == nil && !node.followed(p.Role) {
			c.Obstacle = "this role was not copied from a primary, so agents do not drop it"
		}
		if p.decidesWriters() {
			c.Obstacle = "agents do not copy a setting that decides who may write"
		}
		changes = append(changes, c)
	}
	slices.SortFunc(changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(a.turn(), b.turn()), cmp.Compare(a.Grantor, b.Grantor), cmp.Compare(a.Role, b.Role), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return changes
}

// opens reports whether the property exempts clients from the server's read-only default. Apply workers need that.
func (s State) opens(p Property, local []string) bool {
	value, has := s.properties[p]
	if !has || !p.decidesWriters() {
		return false
	}
	if p.Role == s.agent || slices.Contains(s.workers, p.Role) || slices.Contains(local, p.Role) {
		return false
	}
	return slices.ContainsFunc([]string{"off", "false", "no", "0"}, func(word string) bool {
		return strings.HasPrefix(word, strings.ToLower(value)) // PostgreSQL accepts abbreviations
	})
}

func differs(p Property, primary, node State) bool {
	want, wanted := primary.properties[p]
	have, had := node.properties[p]
	switch {
	case p.Kind == kindRole:
		return wanted != had || node.isAnother(p.Role, primary)
	case !primary.has(p.Role): // the rest goes when the role is dropped: a statement that is still on its way may need it
		return p.Kind == kindAttribute && p.Name == "LOGIN" && node.followed(p.Role)
	case p.Kind == kindMembership && !primary.has(p.Name):
		return false
	case p.Kind == kindAttribute && p.Name == password: // it is missing if it cannot be read
		return wanted && want != have && (had || !node.has(p.Role))
	case p.Kind == kindDigest:
		return wanted && had && want != have
	case p.Kind == kindSetting, p.Kind == kindDatabaseSetting:
		return p.Role != primary.agent && (wanted != had || want != have) // agents set their own
	}
	return wanted != had || want != have
}

// isLocal is true of a replication role because the subscriptions may have another password for it on each node. Such a role still
// gets its groups and privileges, or it could not connect, nor write the tables of a new owner.
func isLocal(p Property, primary, node State, local []string) bool {
	is := func(role, attribute string) bool { return primary.is(role, attribute) || node.is(role, attribute) }
	kept := func(role string) bool { return slices.Contains(local, role) || is(role, "SUPERUSER") }
	switch {
	case kept(p.Role), p.Kind == kindDigest, p.Kind == kindMembership && (kept(p.Name) || is(p.Name, "REPLICATION")):
		return true
	case p.Kind == kindMembership, p.Kind == kindPrivilege:
		_, gains := primary.properties[p]
		return is(p.Role, "REPLICATION") && !(gains && primary.permitted && node.has(p.Role))
	}
	return is(p.Role, "REPLICATION")
}

// turn puts a role before its properties, and drops it last.
func (c Change) turn() int {
	switch {
	case c.Kind == kindRole && c.Value != nil:
		return 0
	case c.Kind == kindRole:
		return 3
	case c.Value == nil:
		return 1
	}
	return 2
}
