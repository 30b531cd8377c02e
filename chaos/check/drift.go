package check

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/events"
)

// drift: every row that was changed silently was found and made equal, and no other row was reported.
func drift(f *facts) []string {
	if f.HandsOff {
		return nil
	}
	found := f.unplanted()
	if len(f.Lost) == 0 { // else nothing was compared at the end
		found = append(found, Unfound(f.Run)...)
	}
	return found
}

// Unfound returns the rows that were changed silently and are not known to be equal again.
func Unfound(r Run) (left []string) {
	reported := map[events.Kind]map[string]bool{events.DivergenceFound: {}, events.DivergenceRepaired: {}}
	for _, e := range r.Events {
		if row, ok := drifted(e); ok {
			reported[e.Kind()][row] = true
		}
	}
	for _, x := range r.Faults {
		if r.rewound(x.Target) || r.madeEqual(x.From) {
			continue
		}
		for _, row := range x.Planted {
			switch {
			case !reported[events.DivergenceFound][row]:
				left = append(left, fmt.Sprintf("%s was changed silently on %s, and nobody has found it", row, x.Target))
			case !reported[events.DivergenceRepaired][row]:
				left = append(left, fmt.Sprintf("%s was changed silently on %s, and is not reported as equal again", row, x.Target))
			}
		}
	}
	return left
}

// drifted returns the row of an event about one that has drifted apart: table and key.
func drifted(e events.Event) (row string, ok bool) {
	var d events.Divergence
	if k := e.Kind(); k != events.DivergenceFound && k != events.DivergenceRepaired || json.Unmarshal(e.Data, &d) != nil {
		return "", false
	}
	return d.Table + " " + strings.Join(d.KeyValues, ","), true
}

// madeEqual reports whether rows were repaired since a moment when a node was taken back: a comparison of
// whole tables may have found the changed rows before anybody could report them.
func (r Run) madeEqual(since time.Duration) bool {
	return slices.ContainsFunc(r.Events, func(e events.Event) bool {
		var x struct {
			Evidence string           `json:"evidence"`
			Figures  map[string]int64 `json:"figures"`
		}
		return e.Kind() == events.JournalEntry && e.Time.Sub(r.Start) > since &&
			json.Unmarshal(e.Data, &x) == nil && x.Figures["repaired"] > 0 && strings.HasPrefix(x.Evidence, "all tables")
	})
}

// unplanted are the rows that were reported, although nobody has changed them silently.
func (f *facts) unplanted() []string {
	planted, found := map[string]bool{}, map[string]bool{}
	for _, x := range f.Faults {
		for _, row := range x.Planted {
			planted[row] = true
		}
	}
	for _, e := range f.Events {
		if row, ok := drifted(e); ok && !planted[row] {
			found[fmt.Sprintf("%s of %s, which nobody has changed silently", e.Kind(), row)] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
