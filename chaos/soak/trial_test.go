package soak

import (
	"slices"
	"testing"
	"time"

	"healer/chaos/fault"
	"healer/chaos/internal/trial"
	"healer/chaos/scenario"
	"healer/events"
	"healer/topology"
)

func TestVerdictNamesStoppedLinks(t *testing.T) {
	t.Parallel()
	link := func(to string, cause topology.CauseKind, table string) topology.Flow {
		return topology.Flow{Provider: "n1", Subscriber: to, Cause: topology.Cause{Kind: cause, Table: table}}
	}
	event := func(kind events.Kind, data any) events.Event {
		e, err := events.New(events.Fact{Cluster: "app", Kind: kind, Node: "n2"}, "n2", time.Now(), data)
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	reported, quick := link("n2", topology.CauseDuplicateKey, "public.jobs"), link("n3", topology.CauseDuplicateKey, "public.tags")
	v := trial.Verdict{Stops: stops([]events.Event{
		event(events.LinkHealed, events.Healed{Links: []topology.Flow{reported, quick, link("n4", topology.CauseDuplicateKey, "")}}),
		event(events.LinkStalled, reported),
		event(events.LinkRestored, reported),
		event(events.LinkStalled, link("n3", topology.CauseSlotLost, "")),
	})}
	got := slices.DeleteFunc(v.Lines(), func(line [2]string) bool { return line[0] != "link stopped" })
	want := [][2]string{
		{"link stopped", "n1 to n2, cause: duplicate_key public.jobs; the agents have healed it"},
		{"link stopped", "n1 to n3, cause: duplicate_key public.tags; the agents have healed it"},
		{"link stopped", "n1 to n3, cause: slot_lost"},
		{"link stopped", "n1 to n4, cause: the agents had taken it over; the agents have healed it"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestSettingsAreThoseOfInit(t *testing.T) {
	t.Parallel()
	const profile = "profile: hands_off\nmode: auto\nlinks: {heal: auto}\n"
	for want, s := range map[string]scenario.Scenario{
		"":                           {},
		"engine: native\n" + profile: {Primary: true},
		"engine: spock\n" + profile:  {HandsOff: true, Engine: fault.Spock},
		"engine: native\n" + profile + "ddl_triggers: true\n": {Roaming: true, DDLTriggers: true},
	} {
		if got := settings(&s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
