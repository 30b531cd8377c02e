package rowsync

import (
	"maps"
	"slices"
)

// Method is how the rows of a table are assigned to buckets.
type Method string

// The methods; see the package's documentation.
const (
	Buckets  Method = "buckets"
	Multiset Method = "multiset"
)

// sharedKey returns the columns of a key that every node has, the first node's primary key if
// possible; nil if there is none.
func sharedKey(defs []*definition) []string {
	for _, k := range defs[0].keys() {
		if !slices.ContainsFunc(defs, func(d *definition) bool { return !d.has(k) }) {
			return k
		}
	}
	return nil
}

// choose returns the method for a table, and the reason if it is not the usual one.
func choose(key []string) (Method, string) {
	if key == nil {
		return Multiset, "no key that all nodes share: compared by counting identical rows"
	}
	return Buckets, ""
}

// sharedColumns splits the wanted columns (nil means all) into those that every node stores and those that only some do, both
// sorted.
func sharedColumns(defs []*definition, wanted []string) (shared, odd []string) {
	stored := map[string]int{}
	for _, d := range defs {
		for _, c := range d.Columns {
			if !c.Generated && (wanted == nil || slices.Contains(wanted, c.Name)) {
				stored[c.Name]++
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if stored[name] == len(defs) {
			shared = append(shared, name)
		} else {
			odd = append(odd, name)
		}
	}
	return shared, odd
}
