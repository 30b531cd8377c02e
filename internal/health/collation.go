package health

import (
	"cmp"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// CollationMismatch is a collation whose version in the operating system differs from the one recorded in the catalog. Indexes
// that were built with the old sort order may miss rows and accept duplicates.
type CollationMismatch struct {
	// Name is qualified and quoted; empty for the database's default collation.
	Name     string `json:"name"`
	Recorded string `json:"recorded"`
	// Actual is empty if the provider reports no version.
	Actual string `json:"actual"`
	// Indexes are the indexes that use the collation, qualified and quoted. They are not listed for the default collation.
	Indexes []string `json:"indexes"`
}

// indexesNamed is the maximum number of indexes that a remedy lists. With more, it recommends REINDEX DATABASE.
const indexesNamed = 5

func collationVersions(f Facts, n topology.NodeState) (out []Finding) {
	if !n.Reachable {
		return nil
	}
	database := postgres.Ident(n.Database)
	for _, c := range f.Collations[n.Name] {
		what, refresh := "collation "+c.Name, "ALTER COLLATION "+c.Name+" REFRESH VERSION"
		if c.Name == "" {
			what, refresh = "the default collation of database "+database, "ALTER DATABASE "+database+" REFRESH COLLATION VERSION"
		}
		reindex := "REINDEX DATABASE " + database
		if 0 < len(c.Indexes) && len(c.Indexes) <= indexesNamed {
			reindex = "REINDEX INDEX " + strings.Join(c.Indexes, "; REINDEX INDEX ")
		}
		out = append(out, codes.New("collation_version").On(n.Name).
			Remedyf("on %s: %s; when that has succeeded: %s; then: healer verify --repair --dry-run",
				n.Name, reindex, refresh).
			Reportf(Warning, "%s has a version mismatch (recorded %s, now %s): indexes may miss rows, "+
				"so that replicated updates and deletes are skipped", what, c.Recorded, cmp.Or(c.Actual, "none")))
	}
	return out
}
