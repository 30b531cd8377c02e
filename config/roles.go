package config

// Roles is about the roles of the servers, and the settings of the database.
type Roles struct {
	// Follow lets agents give the other nodes those of the primary. Otherwise they report differences.
	Follow bool
	// Local names the roles that may differ between the nodes.
	Local []string
}

func rolesSection(r *Roles) func(value) {
	return func(v value) {
		v.mapping([]field{{name: "follow", read: yesNo(&r.Follow)}, {name: "local", read: roleNames(&r.Local)}})
	}
}

func roleNames(into *[]string) func(value) {
	return func(v value) {
		v.list(func(_ int, item value) {
			if role, ok := item.word(); ok {
				*into = append(*into, role)
			}
		})
	}
}
