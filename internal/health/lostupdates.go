package health

import (
	"maps"
	"slices"

	"healer/internal/codes"
)

// manyConflicts is the number of conflicts per hour from which a table is reported.
const manyConflicts = 20

// lostUpdates reports tables whose rows are often written on several nodes at once, such as counters and job queues. Healer makes
// the nodes equal, but whichever write wins, the other one is lost.
func lostUpdates(f Facts) (out []Finding) {
	counts := map[string]int64{}
	for _, s := range f.Agents {
		if s.Verification == nil {
			continue
		}
		for _, c := range s.Verification.Conflicts {
			counts[c.Table] += c.LastHour
		}
	}
	for _, table := range slices.Sorted(maps.Keys(counts)) {
		if counts[table] < manyConflicts {
			continue
		}
		out = append(out, codes.New("updates_lost").
			Reportf(Warning, "updates of %s are being lost: in the last hour, two nodes wrote the same row "+
				"concurrently %d times, and only the later write is kept", table, counts[table]))
	}
	return out
}
