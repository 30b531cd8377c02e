package health

import (
	"regexp"
	"strings"
	"testing"

	"healer/api"
	"healer/internal/data/migration/journal"
	"healer/internal/installed"
	"healer/topology"
)

func TestReleaseThatForgetsTheOrigin(t *testing.T) {
	t.Parallel()
	idle := journal.State{Version: installed.Version, Subscriptions: []string{"s"}}
	recording := idle
	recording.Settings.Record = true
	for name, c := range map[string]struct {
		peer    *journal.State
		version int
		want    Severity
		install string
	}{
		"without ddl_triggers": {nil, 160005, Info, "16.9"},
		"never installed":      {&journal.State{}, 160008, Warning, "16.9"},
		"switched off":         {&idle, 170000, Warning, "17.5"},
		"a peer still records": {&recording, 170004, Blocking, "17.5"},
	} {
		f := healthy()
		f.Config.Schema.Triggers, f.Agents = c.peer != nil, map[string]api.Status{"n1": {}}
		n1, n2 := topology.NodeState{Name: "n1", Version: 180000}, topology.NodeState{Name: "n2", Version: c.version}
		f.Observation.Nodes, f.Servers = []topology.NodeState{n1, n2}, map[string]Server{"n1": {Journal: c.peer}, "n2": {Journal: &idle}}
		if found := unfitRelease(f, n2); len(found) != 1 || found[0].Severity != c.want || !strings.Contains(found[0].Remedy, "install PostgreSQL "+c.install) {
			t.Errorf("%s: n2 has %+v", name, found)
		}
		if found := append(unfitRelease(f, n1), triggers(f, n1)...); len(found) > 0 {
			t.Errorf("%s: n1 has %+v", name, found)
		}
	}
}

func TestEveryCauseOfUnrecordedDDL(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Server, *topology.NodeState){
		"":                  func(s *Server, _ *topology.NodeState) { s.Readers.Exposed = []string{"prepared"} },
		"release":           func(_ *Server, peer *topology.NodeState) { peer.Version = 170004 },
		"not installed":     func(s *Server, _ *topology.NodeState) { s.Journal = &journal.State{} },
		"disabled":          func(s *Server, _ *topology.NodeState) { s.Journal.Disabled = true },
		"slots n2/cdc":      func(s *Server, _ *topology.NodeState) { s.Journal.Settings.Withheld = []string{"n2/cdc"} },
		"slots new":         func(s *Server, _ *topology.NodeState) { s.Readers.Exposed = []string{"new"} },
		"have not switched": func(s *Server, _ *topology.NodeState) { s.Journal.Settings.Record = false },
	} {
		s := Server{Journal: &journal.State{Version: installed.Version - 1, Subscriptions: []string{"s"}}}
		s.Journal.Settings.Record = true
		obs := topology.Observation{Nodes: []topology.NodeState{{Name: "n1"}, {Name: "n2"}}}
		change(&s, &obs.Nodes[1])
		got := ""
		for _, f := range s.Unrecorded("n1", obs, []string{"prepared"}) {
			got += f.Detail
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDoctorSaysWhyTheSQLHasToBeInstalled(t *testing.T) {
	t.Parallel()
	for want, state := range map[string]journal.State{
		"ddl_triggers_outdated .* become a superuser.* healer grants": {Version: 3},
		"ddl_triggers_disabled .*function emit.* healer grants":       {Disabled: true, Damage: []string{"function emit"}},
		"ddl_triggers_disabled event_triggers=off.* remove that": {
			Version: installed.Version, Disabled: true, Hindrance: "event_triggers=off is set for role app",
		},
	} {
		f := healthy()
		f.Servers = map[string]Server{"n1": {Journal: &state}}
		got := ""
		for _, found := range triggers(f, topology.NodeState{Name: "n1"}) {
			got += found.Code + " " + found.Detail + " " + found.Remedy
		}
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
