package roles

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// merge returns the serving primary's state, now, with the changes that have led from the heir's base to theirs. What
// clients have changed since the takeover is newer, and stays. If a change might undo one of theirs, it is left out,
// and the result is not whole.
func (h *Heir) merge(theirs, now State, local []string) (want State, whole bool) {
	if !h.own.permitted || h.base.taken.exceeds(theirs.taken, h.node) {
		return now, false
	}
	missing := due(Compare(theirs.asPrimary(), h.base, local))
	if slices.ContainsFunc(missing, func(c Change) bool { return h.entangled(c, now) }) {
		return now, false
	}
	want, whole = now, true
	want.properties = maps.Clone(now.properties)
	for _, c := range missing {
		switch {
		case h.superseded(c, now):
		case h.mayUndo(c, now):
			whole = false
		case c.Value == nil:
			delete(want.properties, c.Property)
		case c.Kind == kindRole:
			want.properties[c.Property] = h.currentID(*c.Value, now)
		default:
			want.properties[c.Property] = *c.Value
		}
	}
	if whole {
		want.taken = now.taken.inheriting(theirs.taken)
	}
	return want, whole
}

// roles returns the roles that the property is about.
func (p Property) roles() []string {
	if p.Kind == kindMembership {
		return []string{p.Role, p.Name}
	}
	return []string{p.Role}
}

// entangled reports whether one side has renamed or dropped a role that the other has changed. The two may then mean
// different roles by one name.
func (h *Heir) entangled(c Change, now State) bool {
	return slices.ContainsFunc(c.roles(), func(role string) bool {
		if !h.base.has(role) {
			return false
		}
		return h.own.oid(role) != now.oid(role) || c.Kind == kindRole && h.changed(role, now)
	})
}

// changed reports whether anything about a role has been written since the takeover.
func (h *Heir) changed(role string, now State) bool {
	for _, s := range []State{h.own, now} {
		for p := range s.properties {
			if slices.Contains(p.roles(), role) && !h.own.agrees(now, p) {
				return true
			}
		}
	}
	return h.own.versions[role] != now.versions[role]
}

// superseded reports whether clients have changed the property, or have created its role.
func (h *Heir) superseded(c Change, now State) bool {
	if !h.base.has(c.Role) {
		return now.has(c.Role)
	}
	return c.Kind != kindRole && !h.base.agrees(now, c.Property)
}

// mayUndo allows for a statement that has changed nothing because this node had missed its opposite. ALTER ROLE then
// leaves a new version of the role. REVOKE leaves no trace at all.
func (h *Heir) mayUndo(c Change, now State) bool {
	switch {
	case h.own.versions == nil:
		return true
	case slices.ContainsFunc(c.roles(), func(role string) bool { return !now.has(role) }):
		return false
	case c.Kind == kindMembership, c.Kind == kindPrivilege:
		return c.Value != nil
	case c.Kind != kindAttribute:
		return false
	case c.Name == password && strings.HasPrefix(now.properties[c.Property], "SCRAM"): // it would have a new salt
		return false
	}
	return h.own.versions[c.Role] != now.versions[c.Role]
}

// currentID returns the id that this primary has given to the role with that id on the last one.
func (h *Heir) currentID(id string, now State) string {
	for oid, was := range h.own.taken.IDs {
		if was == id {
			return cmp.Or(now.taken.IDs[oid], id)
		}
	}
	return id
}
