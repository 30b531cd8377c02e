package mark

import (
	"fmt"
	"strconv"
	"strings"

	"healer/topology"
)

// Proven names the mark that a life of the node's server lacks nothing of its earlier ones. A standby or
// backup has the mark too, but is another life.
func Proven(database, node string, id topology.Identity) string {
	return fmt.Sprintf("%s%s:%d:%d:%d", ProvensOf(database), node, id.SystemID, id.Timeline, id.StartedAt)
}

// ProvensOf is the prefix of those marks of one database.
func ProvensOf(database string) string { return Prefix + "proven:" + database + ":" }

// ParseProven parses such a mark of the database.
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
