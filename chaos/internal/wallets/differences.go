package wallets

import (
	"cmp"
	"fmt"
	"slices"
)

// differing returns, in order, the keys that only one map has or whose values differ.
func differing[K cmp.Ordered, V comparable](got, want map[K]V) (keys []K) {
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

// differences describes how two sets differ.
func differences[K cmp.Ordered](noun string, got, want map[K]bool) (all []string) {
	for _, key := range differing(got, want) {
		how := "is incomplete"
		if _, has := got[key]; !has {
			how = "is missing"
		} else if !want[key] {
			how = "should not be there"
		}
		all = append(all, fmt.Sprintf("%s %v %s", noun, key, how))
	}
	return all
}

// offBy describes a wrong wallet.
func offBy(id int, got, want map[int]int) string {
	if _, has := got[id]; !has {
		return fmt.Sprintf("wallet %d is missing", id)
	}
	if _, opened := want[id]; !opened {
		return fmt.Sprintf("wallet %d should not be there", id)
	}
	return fmt.Sprintf("wallet %d has %d, not %d (%+d)", id, got[id], want[id], got[id]-want[id])
}
