package mark

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"healer/topology"
)

// History returns the name of the mark that ties an LSN of the node's WAL to a time: a slot at or before that LSN can decode
// every commit since that time. The time is stored in microseconds since 1970.
func History(database, node string, m topology.Milestone) string {
	return fmt.Sprintf("%s%s:%x:%d", HistoriesOf(database), node, uint64(m.LSN), m.At.UnixMicro())
}

// HistoriesOf returns the prefix of a database's History marks.
func HistoriesOf(database string) string { return Prefix + "history:" + database + ":" }

// ParseHistory parses a History mark of the given database.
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
