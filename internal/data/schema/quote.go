package schema

import (
	"strings"

	"healer/topology"
)

// QuoteIdent quotes an identifier.
func QuoteIdent(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

// QuoteTable quotes a table's qualified name.
func QuoteTable(name topology.TableName) string {
	return QuoteIdent(name.Schema) + "." + QuoteIdent(name.Name)
}
