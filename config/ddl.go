package config

import "regexp"

// SchemaHealing says what agents do when the schema of one node has changed.
type SchemaHealing string

// The choices.
const (
	// ReportSchema reports the difference, and leaves it to `healer schema sync`. So does the empty value.
	ReportSchema SchemaHealing = "report"
	// HealSchema makes the change on the other nodes, as far as mode and pause allow.
	HealSchema SchemaHealing = "auto"
)

// Schema is about the tables, indexes and other objects of the nodes.
type Schema struct {
	Heal SchemaHealing
	// Local has patterns for the objects that differ between the nodes on purpose, such as reports.*.
	Local []string
	// Trust names the roles whose functions may be carried although Healer would run them with its own rights.
	Trust []string
	// OutsideReaders names the replication slots whose readers can take the rows of healer_ddl.journal.
	OutsideReaders []string
	// Triggers is the key ddl_triggers: event triggers in the database replicate schema changes in order with the rows.
	Triggers bool
	// Unordered is row_order: false, with which they do not keep the changes of each row in their order.
	Unordered bool
}

func schemaSection(s *Schema) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "heal", read: oneOf(&s.Heal, choice{word: string(ReportSchema)}, choice{word: string(HealSchema)})},
			{name: "local", read: func(v value) {
				v.list(func(_ int, item value) {
					switch pattern, ok := item.word(); {
					case ok && pattern == "":
						item.bad("is empty", "write a schema or an object, such as reports or \"public.tmp_*\"")
					case ok:
						s.Local = append(s.Local, pattern)
					}
				})
			}},
			{name: "trust", read: roleNames(&s.Trust)},
			{name: "outside_readers", read: slotNames(&s.OutsideReaders)},
			{name: "row_order", read: func(v value) {
				ordered := true
				yesNo(&ordered)(v)
				s.Unordered = !ordered
			}},
		})
	}
}

func slotNames(into *[]string) func(value) {
	valid := regexp.MustCompile(`^[a-z0-9_]{1,63}$`)
	return func(v value) {
		v.list(func(_ int, item value) {
			switch name, ok := item.word(); {
			case ok && !valid.MatchString(name):
				item.bad("is not the name of a replication slot", "write it as in pg_replication_slots, without the node's name")
			case ok:
				*into = append(*into, name)
			}
		})
	}
}
