package publish

import (
	"slices"
	"testing"
	"time"

	"healer/events"
	"healer/topology"
)

func TestFindingsAreShared(t *testing.T) {
	t.Parallel()
	var stream []events.Event
	start := func(node string) *Findings {
		s := NewFindings(node, nil)
		s.report = func(f events.Fact, data any) {
			f.Cluster = "app"
			e, err := events.New(f, node, time.Now(), data)
			if err != nil {
				t.Fatal(err)
			}
			stream = append(stream, e)
		}
		for _, e := range slices.Backward(stream) { // the order must not matter
			s.Follow(e)
		}
		return s
	}
	expect := func(when string, kinds []events.Kind, open ...topology.Finding) {
		t.Helper()
		if !slices.EqualFunc(stream, kinds, func(e events.Event, k events.Kind) bool { return e.Kind() == k }) {
			t.Fatalf("%s: %d events, want %v", when, len(stream), kinds)
		}
		if got := start("n2").ByNode()["n1"]; !slices.Equal(got, open) {
			t.Fatalf("%s: another agent shows %v", when, got)
		}
	}
	raised, cleared := events.FindingRaised, events.FindingCleared
	a, b, n1 := topology.Finding{Code: "a"}, topology.Finding{Code: "b"}, start("n1")
	n1.From("one")(nil)
	expect("nothing is found", nil)
	n1.From("one")([]topology.Finding{a})
	n1.From("two")([]topology.Finding{b})
	n1.From("two")([]topology.Finding{b})
	expect("two are found", []events.Kind{raised, raised}, a, b)
	n1.From("one")(nil)
	expect("one is mended", []events.Kind{raised, raised, cleared}, b)
	start("n1").From("two")(nil)
	expect("the other was mended while the agent was down", []events.Kind{raised, raised, cleared, cleared})
}

func TestWhatAFailoverWouldLoseIsNotCritical(t *testing.T) {
	t.Parallel()
	both := []topology.Finding{{Code: "slot_taken"}, {Code: "not_replicated"}}
	if noted, raised := kindOfChange(both[:1], both), kindOfChange(both[1:], both); noted != events.FindingNoted || raised != events.FindingRaised {
		t.Errorf("got %s and %s", noted, raised)
	}
}
