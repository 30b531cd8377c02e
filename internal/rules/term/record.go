package term

import (
	"slices"
	"strconv"
	"strings"

	"healer/topology"
)

// Record is the mark that names the latest primary. A new primary stores it on the servers before it serves, so that its
// successor knows it even if the agents have lost their data directories.
type Record struct {
	Number uint64
	Node   string
}

// RecordsOf returns the prefix of the names of a database's Records.
func RecordsOf(database string) string { return "healer:term:" + database + ":" }

// Name returns the name of the mark.
func (r Record) Name(database string) string {
	return RecordsOf(database) + r.Node + ":" + strconv.FormatUint(r.Number, 10)
}

// ParseRecord decodes the name of a mark, if that is a Record of the database.
func ParseRecord(database, name string) (Record, bool) {
	rest, ok := strings.CutPrefix(name, RecordsOf(database))
	node, digits, _ := strings.Cut(rest, ":")
	number, err := strconv.ParseUint(digits, 10, 64)
	return Record{Number: number, Node: node}, ok && err == nil
}

// RecordsAmong returns those of the marks that are Records of the database.
func RecordsAmong(database string, marks []string) (records []string) {
	for _, name := range marks {
		if _, is := ParseRecord(database, name); is {
			records = append(records, name)
		}
	}
	return records
}

// LatestRecords returns the Records with the highest number.
func LatestRecords(obs topology.Observation) (latest []Record) {
	for _, n := range obs.Nodes {
		for _, name := range n.Terms {
			switch r, _ := ParseRecord(n.Database, name); {
			case len(latest) == 0 || r.Number > latest[0].Number:
				latest = []Record{r}
			case r.Number == latest[0].Number && !slices.Contains(latest, r):
				latest = append(latest, r)
			}
		}
	}
	return latest
}

// Latest returns the nodes in the LatestRecords.
func Latest(obs topology.Observation) (nodes []string) {
	for _, r := range LatestRecords(obs) {
		nodes = append(nodes, r.Node)
	}
	return nodes
}
