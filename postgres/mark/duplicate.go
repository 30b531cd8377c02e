package mark

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"healer/topology"
)

// DuplicatesOf is the prefix of the marks of duplicates in one database.
func DuplicatesOf(database string) string { return Prefix + "duplicate:" + database + ":" }

// DuplicateIn is the prefix of the marks of the same two rows in a state.
func DuplicateIn(database string, d topology.Duplicate, state topology.DuplicateState) string {
	sum := sha256.Sum256([]byte(d.ID()))
	return fmt.Sprintf("%s%x:%s:", DuplicatesOf(database), sum[:8], state)
}

// packedFields lists what the last part of such a mark has. It is an array, to leave room for the keys.
func packedFields(d *topology.Duplicate) []any {
	return []any{&d.Table.Schema, &d.Table.Name, &d.Columns, &d.Keys, &d.Nodes, &d.Unique, &d.Referenced, &d.Ordered, &d.Since}
}

// Duplicate names the mark of two rows. It is false if that would be too long in any state, or a key is not in UTF-8.
func Duplicate(database string, d topology.Duplicate) (string, bool) {
	text, err := json.Marshal(packedFields(&d))
	packed := base64.RawURLEncoding.EncodeToString(text)
	name := DuplicateIn(database, d, d.State) + packed
	back, _ := ParseDuplicate(database, name)
	fits := len(DuplicateIn(database, d, topology.DuplicateComparing))+len(packed) <= longest
	return name, err == nil && fits && reflect.DeepEqual(back.Keys, d.Keys) && reflect.DeepEqual(back.Referenced, d.Referenced)
}

// ParseDuplicate parses such a mark of the database.
func ParseDuplicate(database, name string) (topology.Duplicate, bool) {
	rest, ok := strings.CutPrefix(name, DuplicatesOf(database))
	parts := strings.Split(rest, ":")
	if !ok || len(parts) != 3 {
		return topology.Duplicate{}, false
	}
	d := topology.Duplicate{State: topology.DuplicateState(parts[1]), Mark: name}
	text, err := base64.RawURLEncoding.DecodeString(parts[2])
	if fields := packedFields(&d); err != nil || json.Unmarshal(text, &fields) != nil {
		return topology.Duplicate{}, false
	}
	return d, len(d.Columns) > 0 && len(d.Keys[0]) == len(d.Columns) && len(d.Keys[1]) == len(d.Columns)
}

// Asked is the mark that a subscription has stopped at a duplicate about which Healer has had to ask. It is void once the
// subscription's progress has reached At.
type Asked struct {
	// Subscription is an oid.
	Subscription uint32
	Provider     string
	At           topology.LSN
}

// Name names the mark.
func (a Asked) Name(database string) string {
	return fmt.Sprintf("%s%s:%x", AskedOf(database, a.Subscription), a.Provider, uint64(a.At))
}

// AskedOf is the prefix of those marks of one subscription.
func AskedOf(database string, subscription uint32) string {
	return fmt.Sprintf("%sasked:%s:%d:", Prefix, database, subscription)
}

// ParseAsked parses such a mark of the database.
func ParseAsked(database, name string) (Asked, bool) {
	rest, ok := strings.CutPrefix(name, Prefix+"asked:"+database+":")
	parts := strings.Split(rest, ":")
	if !ok || len(parts) != 3 || parts[1] == "" {
		return Asked{}, false
	}
	oid, err1 := strconv.ParseUint(parts[0], 10, 32)
	at, err2 := strconv.ParseUint(parts[2], 16, 64)
	return Asked{Subscription: uint32(oid), Provider: parts[1], At: topology.LSN(at)}, err1 == nil && err2 == nil
}
