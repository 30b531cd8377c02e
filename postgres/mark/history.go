package mark

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"healer/topology"
)

// History names the mark that dates a position of the node's log: a slot that has not passed it has every
// commit since that time, which is in microseconds since 1970.
func History(database, node string, m topology.Milestone) string {
	return fmt.Sprintf("%s%s:%x:%d", HistoriesOf(database), node, uint64(m.LSN), m.At.UnixMicro())
}

// HistoriesOf is the prefix of those marks of one database.
func HistoriesOf(database string) string { return Prefix + "history:" + database + ":" }

// ParseHistory parses such a mark of the database.
func ParseHistory(database, name string) (node string, m topology.Milestone, ok bool) {
	rest, ok := strings.CutPrefix(name, HistoriesOf(database))
	rest, at, _ := cutLast(rest)
	node, hex, _ := cutLast(rest)
	lsn, err1 := strconv.ParseUint(hex, 16, 64)
	micros, err2 := strconv.ParseInt(at, 10, 64)
	if !ok || err1 != nil || err2 != nil || node == "" {
		return "", topology.Milestone{}, false
	}
	return node, topology.Milestone{LSN: topology.LSN(lsn), At: time.UnixMicro(micros).UTC()}, true
}
