package role

import (
	"slices"
	"time"
)

// Conditions returns what each row and each duty says.
func Conditions() (all []string) {
	for _, r := range slices.Concat(takeoverTable(), servingTable(), handoverTable(), catchUpTable(), survivalTable()) {
		all = append(all, r.holds)
	}
	for _, d := range duties() {
		all = append(all, d.holds)
	}
	return all
}

// Remove makes a condition always count as met.
func (r *Role) Remove(condition string) {
	for _, table := range [][]row{r.tables.takeover, r.tables.serving, r.tables.handover, r.tables.catchUp, r.tables.survival} {
		for i := range table {
			if table[i].holds == condition {
				table[i].check = func(*step, time.Time) string { return "" }
			}
		}
	}
	r.tables.duties = slices.DeleteFunc(r.tables.duties, func(d duty) bool { return d.holds == condition })
}
