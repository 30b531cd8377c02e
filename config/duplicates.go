package config

// Duplicates says what Healer does about a duplicate whose rows other rows may reference.
type Duplicates string

// The choices.
const (
	// StopAtDuplicates leaves the link stopped if the row that would go has children.
	StopAtDuplicates Duplicates = "stop"
	// MergeDuplicates merges rows that are one thing, and asks about others while the links go on.
	MergeDuplicates Duplicates = "merge"
)
