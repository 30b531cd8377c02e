package session

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// Holders returns, in order, the nodes whose state has something, such as a row of the ledger, and the others.
func Holders[S any](states map[string]S, has func(S) bool) (have, lack []string) {
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if has(states[node]) {
			have = append(have, node)
		} else {
			lack = append(lack, node)
		}
	}
	return have, lack
}

// Differing returns, in order, the keys that only one map has or whose values differ.
func Differing[K cmp.Ordered, V comparable](got, want map[K]V) (keys []K) {
	for key, right := range want {
		if value, has := got[key]; !has || value != right {
			keys = append(keys, key)
		}
	}
	for key := range got {
		if _, wanted := want[key]; !wanted {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// Abridge returns the first five details of a violation, and a further one that counts the rest.
func Abridge(details []string) []string {
	const shown = 5
	if len(details) <= shown {
		return details
	}
	return append(details[:shown:shown], fmt.Sprintf("and %d more", len(details)-shown))
}
