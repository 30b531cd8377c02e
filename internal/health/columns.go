package health

import (
	"slices"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/topology"
)

// spellTable is the remedy for a table name in the configuration file that matches no table.
const spellTable = "write the name with its schema and in its own case, as psql's \\dt *.* shows it"

// byColumnTables checks that, for the tables in conflicts.by_column, the node's WAL shows which columns each write changes.
func byColumnTables(f Facts, n topology.NodeState) (out []Finding) {
	server, surveyed := f.Servers[n.Name]
	if !surveyed || server.Err != nil {
		return nil
	}
	warn := func(code, remedy, format string, args ...any) {
		out = append(out, codes.New(code).On(n.Name).Remedy(remedy).Reportf(Warning, format, args...))
	}
	for _, name := range f.Config.ByColumn {
		at := slices.IndexFunc(server.ByColumn, func(t schema.Listed) bool { return t.As == name })
		switch {
		case at < 0:
			warn("by_column_unknown", spellTable, "conflicts.by_column names %s, but there is no such table", name)
		case !server.ByColumn[at].HasKey:
			table := schema.QuoteTable(server.ByColumn[at].Name)
			warn("by_column_key", "ALTER TABLE "+table+" ADD PRIMARY KEY (...)",
				"table %s is in conflicts.by_column, but has no primary key, or a deferrable one: its rows are not merged", server.ByColumn[at].Name)
		}
	}
	for _, t := range server.ByColumn {
		switch {
		case t.OwnFull:
		case t.Unsent:
			warn("by_column_unsent", "remove "+t.As.String()+" from conflicts.by_column, and leave its replica identity as it is",
				"table %s is covered by conflicts.by_column, but has a generated column or is published with a column list: "+
					"with REPLICA IDENTITY FULL, PostgreSQL would refuse its UPDATEs and DELETEs", t.Name)
		default:
			warn("by_column_identity", "ALTER TABLE "+schema.QuoteTable(t.Name)+" REPLICA IDENTITY FULL",
				"table %s is covered by conflicts.by_column, but lacks REPLICA IDENTITY FULL: conflicts are not merged by column, and the later row wins as a whole", t.Name)
		}
	}
	return out
}

// byColumnInEffect checks that the engine and the other settings allow the rows of those tables to be merged.
func byColumnInEffect(f Facts) []Finding {
	unused := func(why, remedy string) []Finding {
		return []Finding{codes.New("by_column_unused").Remedy(remedy).
			Reportf(Warning, "conflicts.by_column is set, but %s", why)}
	}
	extension := slices.IndexFunc(f.Observation.Nodes, func(n topology.NodeState) bool { return n.Engine != "" && n.Engine != string(config.EngineNative) })
	switch c := f.Config; {
	case len(c.ByColumn) == 0:
		return nil
	case extension >= 0:
		return unused(f.Observation.Nodes[extension].Engine+" resolves conflicts itself, by whole rows", "remove conflicts.by_column from the configuration file")
	case c.History.Keep == 0:
		return unused("history.keep is 0, so no WAL is retained to show which columns were changed", "raise history.keep")
	case c.Verification.Mode != config.VerifyContinuously || c.Verification.Repair != config.RepairRows:
		return unused("agents do not repair rows continuously, so most changes that a conflict overwrites stay lost",
			"set profile: hands_off, or verification: {mode: continuous, repair: last_update_wins}")
	}
	return nil
}
