package topology

// Column is a column of a table on one node.
type Column struct {
	Name string `json:"name"`
	// Type is the SQL name of the type. Category is pg_type.typcategory: N for numbers, S for strings, and so on.
	Type     string `json:"type"`
	Category string `json:"category"`
}

// Table is a table as one node has it, or as its publications publish it.
type Table struct {
	TableName
	// Missing is true when the node has no such table.
	Missing bool `json:"missing,omitempty"`
	// Columns are the columns that are replicated, so generated columns are not included.
	Columns []Column `json:"columns"`
}

// Column returns the column of that name.
func (t Table) Column(name string) (Column, bool) {
	for _, c := range t.Columns {
		if c.Name == name {
			return c, true
		}
	}
	return Column{}, false
}

// Schema is what a recovery of Origin needs to know about a node's tables. It is read only for a plan, not in
// every observation.
type Schema struct {
	Origin string `json:"origin"`
	// Receives are the tables that the node replicates from Origin. It includes tables that the node does not have, but that
	// other nodes receive through the same publications.
	Receives []Table `json:"receives"`
	// Publishes has, for each peer, the tables whose changes can be decoded from the node's WAL for that peer.
	Publishes map[string][]Table `json:"publishes"`
	// Younger has, by the name of a recovery slot or clone, the tables that may have been added to their publication after the
	// slot's position. Decoding silently omits changes made before a table was added.
	Younger map[string][]TableName `json:"younger,omitempty"`
	// Queued is set if Origin replicates DDL in order with its row changes. A table or column that the node lacks may then be
	// created by the gap itself. If it is set for all nodes, no columns are compared, and the tables may come without them.
	Queued bool `json:"queued,omitempty"`
}
