package db

import "strings"

// The codes of violations for which there is another row.
const (
	UniqueViolation    = "23505"
	ExclusionViolation = "23P01"
)

// The codes of violations by a row's own values.
const (
	NotNullViolation = "23502"
	CheckViolation   = "23514"
)

// RefusedBy reports whether an error means that the survivor's table refuses a repair: by
// a constraint, or because it has no replica identity, which an update needs.
func RefusedBy(code string) bool { return strings.HasPrefix(code, "23") || code == "55000" }
