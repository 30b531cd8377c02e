package scenario

import (
	"strings"
	"testing"

	"healer/chaos/internal/trial"
)

// TestTrialDraws: five seeds in a row have every plot, and their files keep any command as it was typed.
func TestTrialDraws(t *testing.T) {
	app := trial.Commands{Setup: "psql -c \"SELECT 'ä: #'\"\n\tb\\c", Client: "true", Check: "- $x"}
	for _, writers := range []string{"", allWriters, primaryWriter} {
		d := Drawing{MinNodes: 3, MaxNodes: 5, Majors: []int{0}, Application: app, Writers: writers, Commit: quorumCommit}
		plots := map[string]bool{}
		for seed := range uint64(5) {
			file, _ := d.Draw(7 + seed).Marshal()
			s, err := Parse(file)
			if err != nil || s.Application != app {
				t.Fatalf("%v, %q:\n%s", err, s.Application, file)
			}
			plots[s.About] = true
		}
		if len(plots) != 5 {
			t.Errorf("writers %q: %v", writers, plots)
		}
	}
}

func TestApplicationInAFile(t *testing.T) {
	const head = "name: mine\nschedule: [{at: 1s, for: 3s, fault: node_kill, node: n1}]\n"
	s, err := Parse([]byte(head + "application:\n  client: |\n    a\n    b\n"))
	if err != nil || s.Application.Client != "a\nb\n" || !s.Workload.None || !s.DDLTriggers {
		t.Errorf("%v: %+v", err, s)
	}
	for file, want := range map[string]string{
		"application: {setup: a}":                 "application.client is missing",
		"application:\n  client:\n":               "application.client",
		"application: {client: a}\nprimary: true": "application: leave out primary",
	} {
		if _, err := Parse([]byte(head + file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", file, err, want)
		}
	}
	_, err = ParseFor([]byte(head+"application: {client: a}"), []string{"n1"})
	if err == nil || !strings.Contains(err.Error(), "application: it needs a local cluster") {
		t.Errorf("in a staging cluster: %v", err)
	}
}
