package topology

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"
)

// maxName is NAMEDATALEN-1, the longest slot name PostgreSQL takes.
const maxName = 63

// RecoverySlotName returns the name of the recovery slot that node from keeps for node to. Spock uses the same name, so Healer
// adopts Spock's recovery slots where they exist.
func RecoverySlotName(database, from, to string) string {
	return slotName("spock_"+database+"_recovery_"+from+"_"+to, "")
}

// SeedSlotName returns the provisional name of a new recovery slot, used until the slot is known to cover every possible gap.
func SeedSlotName(database, from, to string) string {
	return slotName("spock_"+database+"_recovery_"+from+"_"+to, "_seed")
}

// CloneSlotName returns the name of the slot copy through which origin's transactions are replayed from one
// node to another. The name is deterministic, so any agent can find the slot. It never ends in "_<digit>",
// which Spock treats as one of its own slots.
func CloneSlotName(database, from, to, origin string) string {
	return slotName("healer_"+database+"_clone_"+from+"_"+to+"_"+origin, "_c")
}

// HistorySlotName returns the name of the slot that retains a node's recent WAL.
func HistorySlotName(database, node string) string {
	return slotName("healer_"+database+"_history_"+node, "_h")
}

// MeshSlotName returns the name of both the slot and the subscription when Healer itself creates a link between two nodes.
func MeshSlotName(database, from, to string) string {
	return slotName("healer_"+database+"_mesh_"+from+"_"+to, "_m")
}

// WriterName returns a stand-in for the name of a replication origin, for an origin ID that appears in commit records but not
// in pg_replication_origin. Spock's apply workers write a node ID there.
func WriterName(id uint32) string { return "#" + strconv.FormatUint(uint64(id), 10) }

// ParseWriterName is the inverse of WriterName. It returns false for any other name.
func ParseWriterName(name string) (uint32, bool) {
	digits, ok := strings.CutPrefix(name, "#")
	id, err := strconv.ParseUint(digits, 10, 32)
	if !ok || err != nil || WriterName(uint32(id)) != name {
		return 0, false
	}
	return uint32(id), true
}

// slotName turns base+suffix into a valid slot name: only [a-z0-9_], at most 63 bytes, and not ending in "_<digit>". If that
// changes the name, a hash of the original is added, so that different inputs keep different names.
func slotName(base, suffix string) string {
	clean := strings.Map(func(r rune) rune {
		if r == '_' || (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') {
			return r
		}
		return '_'
	}, base)
	if clean == base && len(clean)+len(suffix) <= maxName && !isSpockGroupName(clean+suffix) {
		return clean + suffix
	}
	sum := sha256.Sum256([]byte(base))
	tag := "_h" + hex.EncodeToString(sum[:4])
	if keep := maxName - len(tag) - len(suffix); len(clean) > keep {
		clean = clean[:keep]
	}
	return clean + tag + suffix
}

// isSpockGroupName reports whether Spock's output plugin would treat the slot as a member of a slot group. The slots of a group
// divide the transactions among themselves, so each would miss some.
func isSpockGroupName(name string) bool {
	n := len(name)
	return n >= 2 && name[n-2] == '_' && name[n-1] >= '0' && name[n-1] <= '9'
}

// RejoinSession is the application_name of a session that holds a recovery lock in shared mode. It only prevents recoveries
// from starting, and applies nothing.
const RejoinSession = "healer rejoin"

// RecoveryLock returns the key of the advisory lock that a recovery of origin holds in the laggard's database, in the session
// that applies the missing transactions.
func RecoveryLock(origin string) int64 {
	sum := sha256.Sum256([]byte("healer\x00" + origin))
	return int64(binary.BigEndian.Uint64(sum[:8])) //nolint:gosec // any 64 bits will do
}
