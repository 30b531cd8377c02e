package schema

import (
	"github.com/jackc/pgx/v5"

	"healer/topology"
)

// QuoteIdent quotes an identifier.
func QuoteIdent(s string) string { return pgx.Identifier{s}.Sanitize() }

// QuoteTable quotes a table's qualified name.
func QuoteTable(name topology.TableName) string {
	return QuoteIdent(name.Schema) + "." + QuoteIdent(name.Name)
}
