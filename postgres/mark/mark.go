// Package mark builds and parses the names of marks, the durable notes that Healer keeps on a server.
//
// A mark is a replication origin that is never used for replication: just a row in pg_replication_origin, whose name carries
// the information. Such a row is crash-safe, can be created and dropped in one transaction with other catalog changes, and is
// never replicated itself (a table would be, under FOR ALL TABLES). All databases of a server share the replication origins, so
// a mark's name includes its database.
//
// README.md lists all names, and says when each is created and removed.
//
// The Parse functions invert the naming for every database and node name, and reject all other names. Of Healer's packages,
// this one imports only topology.
package mark

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"healer/topology"
)

// Prefix starts the name of every replication origin that Healer creates.
const Prefix = "healer:"

// Fence returns the name of the mark which records that Healer has disabled the subscription with the given OID,
// because its provider is lost.
func Fence(database string, subscription uint32, lost string, id topology.Identity) string {
	return fmt.Sprintf("%sfence:%s:%d:%s:%d:%d", Prefix, database, subscription, lost, id.SystemID, id.Timeline)
}

// FencesOf is the prefix of the fence marks of one subscription.
func FencesOf(database string, subscription uint32) string {
	return fmt.Sprintf("%sfence:%s:%d:", Prefix, database, subscription)
}

// Gap returns the name of the mark for a recovery in progress, which replays the lost node's LSNs in (from, to].
func Gap(database, lost string, from, to topology.LSN) string {
	return fmt.Sprintf("%s%x:%x", GapsOf(database, lost), uint64(from), uint64(to))
}

// GapsOf is the prefix of the gap marks of one lost node.
func GapsOf(database, lost string) string {
	return Prefix + "gap:" + database + ":" + lost + ":"
}

// Bar returns the name of the mark that keeps a node from rejoining, for the given reason.
func Bar(database, node, reason string, id topology.Identity) string {
	return fmt.Sprintf("%s%s:%d:%d", BarsOf(database, node), reason, id.SystemID, id.Timeline)
}

// BarsOf returns the prefix of the Bar marks about one node.
func BarsOf(database, node string) string {
	return Prefix + "bar:" + database + ":" + node + ":"
}

// ParseBar parses a Bar mark of the given database.
func ParseBar(database, name string) (topology.Bar, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"bar:"+database+":")
	if !ok {
		return topology.Bar{}, false
	}
	rest, timeline, ok1 := cutLast(rest)
	rest, system, ok2 := cutLast(rest)
	node, reason, ok3 := cutLast(rest)
	sys, err1 := strconv.ParseUint(system, 10, 64)
	tli, err2 := strconv.ParseUint(timeline, 10, 32)
	if !ok1 || !ok2 || !ok3 || err1 != nil || err2 != nil || node == "" || reason == "" {
		return topology.Bar{}, false
	}
	return topology.Bar{
		Node: node, Reason: reason, Mark: name,
		Identity: topology.Identity{SystemID: sys, Timeline: uint32(tli)},
	}, true
}

// Owed returns the name of the mark for a pending comparison: all rows must still be compared with node, because of a gap in
// origin's transactions.
func Owed(database, node, origin string) string {
	return Prefix + "owed:" + database + ":" + node + ":" + origin
}

// ParseOwed parses an Owed or OwedRows mark of the given database.
func ParseOwed(database, name string) (topology.Owed, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"owed:"+database+":")
	node, last, _ := cutLast(rest)
	origin, packed, _ := strings.Cut(last, rowsSeparator)
	return topology.Owed{Node: node, Origin: origin, Mark: name, Rows: packed}, ok && node != "" && origin != ""
}

// Equal returns the name of the mark which records that a node had the same rows as all others at the given time, and that all
// later commits were replicated. The time is stored in microseconds since 1970.
func Equal(database, node string, since time.Time) string {
	return fmt.Sprintf("%s%d", EqualsOf(database, node), since.UnixMicro())
}

// EqualsOf returns the prefix of a node's Equal marks.
func EqualsOf(database, node string) string { return Prefix + "equal:" + database + ":" + node + ":" }

// ParseEqual parses an Equal mark of the given database.
func ParseEqual(database, name string) (node string, since time.Time, ok bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"equal:"+database+":")
	node, at, _ := cutLast(rest)
	micros, err := strconv.ParseInt(at, 10, 64)
	return node, time.UnixMicro(micros), ok && err == nil && node != ""
}

// Done returns the name of the mark by which an operator confirms having carried out a queued message by hand. The message is
// in the lost node's transaction at lsn, and asks for something that a recovery does not do.
func Done(database, lost string, lsn topology.LSN) string {
	return fmt.Sprintf("%s%x", DonesOf(database, lost), uint64(lsn))
}

// DonesOf returns the prefix of the Done marks for one lost node.
func DonesOf(database, lost string) string { return Prefix + "done:" + database + ":" + lost + ":" }

// Skipped returns the name of the mark which records that the subscription with the given OID has skipped one of its
// provider's transactions.
func Skipped(database string, subscription uint32, provider string) string {
	return fmt.Sprintf("%s%s", SkippedOf(database, subscription), provider)
}

// SkippedOf returns the prefix of a subscription's Skipped marks.
func SkippedOf(database string, subscription uint32) string {
	return fmt.Sprintf("%sskipped:%s:%d:", Prefix, database, subscription)
}

// ParseSkipped parses a Skipped mark of the given database.
func ParseSkipped(database, name string) (subscription uint32, provider string, ok bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"skipped:"+database+":")
	if !ok {
		return 0, "", false
	}
	head, provider, ok := strings.Cut(rest, ":")
	oid, err := strconv.ParseUint(head, 10, 32)
	return uint32(oid), provider, ok && err == nil && provider != ""
}

// Refresh returns the name of the mark which records that the subscription to a provider is being refreshed. Tables that were
// added to the subscription after the mark may lack rows.
func Refresh(database, provider string) string {
	return Prefix + "refresh:" + database + ":" + provider
}

// ParseRefresh parses a Refresh mark of the given database.
func ParseRefresh(database, name string) (provider string, ok bool) {
	provider, ok = strings.CutPrefix(name, Refresh(database, ""))
	return provider, ok && provider != ""
}

// Repair returns the name of the replication origin under which repairs write rows that came from the given node. It is not a
// mark, because sessions really use it.
func Repair(author string) string { return Prefix + "repair:" + author }

// FenceMark is a parsed fence mark: the fence without the subscription's name, and the subscription's OID.
type FenceMark struct {
	Fence        topology.Fence
	Subscription uint32
}

// ParseFence parses a fence mark of the database.
func ParseFence(database, name string) (FenceMark, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"fence:"+database+":")
	if !ok {
		return FenceMark{}, false
	}
	// The node's name is in the middle, between numbers.
	head, rest, ok1 := strings.Cut(rest, ":")
	rest, timeline, ok2 := cutLast(rest)
	node, system, ok3 := cutLast(rest)
	if !ok1 || !ok2 || !ok3 || node == "" {
		return FenceMark{}, false
	}
	oid, err1 := strconv.ParseUint(head, 10, 32)
	sys, err2 := strconv.ParseUint(system, 10, 64)
	tli, err3 := strconv.ParseUint(timeline, 10, 32)
	if err1 != nil || err2 != nil || err3 != nil {
		return FenceMark{}, false
	}
	return FenceMark{
		Subscription: uint32(oid),
		Fence: topology.Fence{
			Origin: node, Mark: name,
			Identity: topology.Identity{SystemID: sys, Timeline: uint32(tli)},
		},
	}, true
}

// ParseGap parses a gap mark of the database.
func ParseGap(database, name string) (topology.GapMark, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"gap:"+database+":")
	if !ok {
		return topology.GapMark{}, false
	}
	rest, toHex, ok1 := cutLast(rest)
	node, fromHex, ok2 := cutLast(rest)
	if !ok1 || !ok2 || node == "" {
		return topology.GapMark{}, false
	}
	from, err1 := strconv.ParseUint(fromHex, 16, 64)
	to, err2 := strconv.ParseUint(toHex, 16, 64)
	if err1 != nil || err2 != nil {
		return topology.GapMark{}, false
	}
	return topology.GapMark{Origin: node, From: topology.LSN(from), To: topology.LSN(to), Mark: name}, true
}

// ParseRepair returns the node in the name of a Repair replication origin.
func ParseRepair(name string) (author string, ok bool) {
	author, ok = strings.CutPrefix(name, Prefix+"repair:")
	return author, ok && author != ""
}

func cutLast(s string) (before, after string, ok bool) {
	i := strings.LastIndexByte(s, ':')
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+1:], true
}
