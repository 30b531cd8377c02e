package mark

import (
	"fmt"
	"strconv"
	"strings"

	"healer/topology"
)

// Takeover marks a subscription that Healer has disabled in order to heal its link.
type Takeover struct {
	topology.Takeover
	// Subscription is an OID.
	Subscription uint32
	Provider     string
}

// Name returns the mark's name in the given database.
func (t Takeover) Name(database string) string {
	return strings.TrimSuffix(fmt.Sprintf("%s%s:%s:%x:%s", TakeoversOf(database, t.Subscription), t.Provider, t.Cause, uint64(t.From), t.Via), ":")
}

// TakeoversOf returns the prefix of a subscription's Takeover marks.
func TakeoversOf(database string, subscription uint32) string {
	return fmt.Sprintf("%slink:%s:%d:", Prefix, database, subscription)
}

// ParseTakeover parses a Takeover mark of the given database.
func ParseTakeover(database, name string) (Takeover, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"link:"+database+":")
	parts := strings.Split(rest, ":")
	if len(parts) == 4 { // only a relay names a third node
		parts = append(parts, "")
	}
	if !ok || len(parts) != 5 || parts[1] == "" || parts[2] == "" {
		return Takeover{}, false
	}
	oid, err1 := strconv.ParseUint(parts[0], 10, 32)
	from, err2 := strconv.ParseUint(parts[3], 16, 64)
	return Takeover{
		Takeover:     topology.Takeover{Cause: topology.CauseKind(parts[2]), From: topology.LSN(from), Via: parts[4]},
		Subscription: uint32(oid), Provider: parts[1],
	}, err1 == nil && err2 == nil
}

// FindTakeover returns the subscription's Takeover mark, if it is among the names.
func FindTakeover(database string, subscription uint32, names []string) (Takeover, bool) {
	for _, name := range names {
		if t, ok := ParseTakeover(database, name); ok && t.Subscription == subscription {
			return t, true
		}
	}
	return Takeover{}, false
}
