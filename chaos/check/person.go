package check

import (
	"encoding/json"
	"maps"
	"slices"

	"healer/events"
)

// The failures that `healer node readmit` settles.
const (
	RowsUndecided   = "rows_undecided"
	IntegrityAtRisk = "integrity_at_risk"
)

// NeedsPerson returns the codes of the failures that leave a decision to a person, unless a later
// attempt for the same node has had another end.
func NeedsPerson(all []events.Event) []string {
	return slices.Compact(slices.Sorted(maps.Values(Waiting(all))))
}

// Waiting returns the same codes by node.
func Waiting(all []events.Event) map[string]string {
	open := map[string]string{}
	for _, e := range all {
		switch e.Kind() {
		case events.RecoveryVerified, events.RecoveryIncomplete, events.NodeRejoined:
			delete(open, e.Subject)
		case events.RecoveryFailed:
			var f events.Failed
			delete(open, e.Subject)
			if json.Unmarshal(e.Data, &f) == nil && (f.Reason == RowsUndecided || f.Reason == IntegrityAtRisk || f.Reason == "repair_held") {
				open[e.Subject] = f.Reason
			}
		}
	}
	return open
}

// waits reports whether healing has stopped halfway, for a person. Some promises hold only at its end.
func (f *facts) waits() bool { return len(f.NeedsPerson) > 0 }
