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

// DuplicatesOf returns the prefix of all duplicate marks in a database.
func DuplicatesOf(database string) string { return Prefix + "duplicate:" + database + ":" }

// DuplicateIn returns the prefix of the marks for one pair of duplicate rows in the given state.
func DuplicateIn(database string, d topology.Duplicate, state topology.DuplicateState) string {
	sum := sha256.Sum256([]byte(d.ID()))
	return fmt.Sprintf("%s%x:%s:", DuplicatesOf(database), sum[:8], state)
}

// packedFields lists the fields that are encoded in the last part of a duplicate mark. They form a JSON array instead of an
// object, to leave more room for the keys.
func packedFields(d *topology.Duplicate) []any {
	return []any{&d.Table.Schema, &d.Table.Name, &d.Columns, &d.Keys, &d.Nodes, &d.Unique, &d.Referenced, &d.Ordered, &d.Since}
}

// Duplicate returns the name of the mark for two duplicate rows. It returns false if the name would be too long in any state,
// or a key is not valid UTF-8.
func Duplicate(database string, d topology.Duplicate) (string, bool) {
	text, err := json.Marshal(packedFields(&d))
	packed := base64.RawURLEncoding.EncodeToString(text)
	name := DuplicateIn(database, d, d.State) + packed
	back, _ := ParseDuplicate(database, name)
	fits := len(DuplicateIn(database, d, topology.DuplicateComparing))+len(packed) <= maxNameLength
	return name, err == nil && fits && reflect.DeepEqual(back.Keys, d.Keys) && reflect.DeepEqual(back.Referenced, d.Referenced)
}

// ParseDuplicate parses a duplicate mark of the given database.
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

// Asked marks a subscription that is stopped at a duplicate until an operator decides it. The mark no longer applies once the
// subscription's progress has reached At.
type Asked struct {
	// Subscription is an OID.
	Subscription uint32
	Provider     string
	At           topology.LSN
}

// Name returns the mark's name in the given database.
func (a Asked) Name(database string) string {
	return fmt.Sprintf("%s%s:%x", AskedOf(database, a.Subscription), a.Provider, uint64(a.At))
}

// AskedOf returns the prefix of a subscription's Asked marks.
func AskedOf(database string, subscription uint32) string {
	return fmt.Sprintf("%sasked:%s:%d:", Prefix, database, subscription)
}

// ParseAsked parses an Asked mark of the given database.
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
