package mark

import (
	"fmt"
	"strconv"
	"strings"

	"healer/topology"
)

// Proven returns the name of the mark which records that one run of the node's server, identified by system identifier,
// timeline and start time, has lost none of the node's earlier transactions. A standby or a restored backup contains the mark
// too, but does not match its identity.
func Proven(database, node string, id topology.Identity) string {
	return fmt.Sprintf("%s%s:%d:%d:%d", ProvensOf(database), node, id.SystemID, id.Timeline, id.StartedAt)
}

// ProvensOf returns the prefix of a database's Proven marks.
func ProvensOf(database string) string { return Prefix + "proven:" + database + ":" }

// ParseProven parses a Proven mark of the given database.
func ParseProven(database, name string) (node string, id topology.Identity, ok bool) {
	rest, ok := strings.CutPrefix(name, ProvensOf(database))
	rest, started, _ := cutLast(rest)
	rest, timeline, _ := cutLast(rest)
	node, system, _ := cutLast(rest)
	sys, err1 := strconv.ParseUint(system, 10, 64)
	tli, err2 := strconv.ParseUint(timeline, 10, 32)
	at, err3 := strconv.ParseInt(started, 10, 64)
	if !ok || err1 != nil || err2 != nil || err3 != nil || node == "" {
		return "", topology.Identity{}, false
	}
	return node, topology.Identity{SystemID: sys, Timeline: uint32(tli), StartedAt: at}, true
}
