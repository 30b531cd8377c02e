package db

// The keys of advisory locks, as SQL expressions. The others are those of topology.RecoveryLock.
const (
	JournalLock = "hashtextextended('healer connects the journal', 0)"
	MemberLock  = "hashtextextended('healer takes this node back', 0)"
	SchemaLock  = "hashtextextended('healer changes the schema', 0)"
)

// DuplicatesLock is passed to topology.RecoveryLock. It cannot be a node's name, which has no spaces.
const DuplicatesLock = "duplicate keys"
