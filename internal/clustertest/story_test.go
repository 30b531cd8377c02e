package clustertest

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/words"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/rules/runend"
)

// crashStory is what `healer events tail` tells of a node that crashes and returns. n3 lacks two of its transactions, and a third
// is only on the node itself.
const crashStory = `
node.failed       n1  n2, n3 saw …
recovery.planned  n1  recovery, 8 steps, replay n2 → n3 up to LSN (an estimate until all survivors are fenced)
recovery.started  n1  recovery
recovery.planned  n1  recovery, 8 steps, replay n2 → n3 up to LSN
recovery.verified n1  2 transactions replayed, 2 rows compared, 0 repaired, in TIME; …
node.returned     n1  PostgreSQL answers the probes of …; it failed earlier and has not been accepted back yet
recovery.planned  n1  rejoin, 5 steps
recovery.started  n1  rejoin
node.rejoined     n1  in TIME
recovery.planned  n1  rejoin, 1 step: compare
recovery.started  n1  rejoin
recovery.ended    n1  rejoin done after TIME
`

// told returns an event's line, without what differs from run to run. It leaves out the steps, whose order is not fixed, and
// suspicions: an agent may publish one before the others agree, or on a busy machine without a cause.
func told(e events.Event) string {
	text := words.Of(e)
	suspicion := regexp.MustCompile(`^n\d.* saw that .* needed\)(; not confirmed by [^;]+)?$`)
	if e.Kind() == events.RecoveryStep || e.Kind() == events.NodeRefuted || e.Kind() == events.NodeSuspected && suspicion.MatchString(text) {
		return ""
	}
	for _, r := range [][2]string{
		{`\b[0-9A-F]+/[0-9A-F]+\b`, "LSN"},
		{`[\d.]+ m?s\b`, "TIME"},
		{`^n[23].* saw that .* \(2 of 3 members, 2 needed\)$`, "n2, n3 saw …"},
		{`probes of [^;]+(; [^;]+).*`, "probes of …$1"},
		{`TIME; .*`, "TIME; …"},
	} {
		text = regexp.MustCompile(r[0]).ReplaceAllString(text, r[1])
	}
	return fmt.Sprintf("%-17s %s  %s\n", e.Kind(), e.Subject, text)
}

// The agents are processes, because the one of the lost node is killed too. It comes back as the first in name order, and so
// begins to act while another agent is still at work on its rejoin.
func TestStoryOfACrash(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "healer")
	lab := pgtest.NewLab(t, localpg.Options{Links: true, Schema: []string{`CREATE TABLE item (id int PRIMARY KEY)`}})
	lab.Must(agenttest.Build(program))
	c := agenttest.Cluster(t, lab.Mesh, localcluster.Options{Program: program, Name: "app", Settings: "profile: hands_off\nlinks: {heal: auto}\n"})
	lab.Must(c.StartAgents())
	settled := func() error {
		return errors.Join(c.Healthy(t.Context()), c.Reports(t.Context(), localcluster.Published))
	}
	lab.Eventually("the cluster is healthy", settled)
	client, err := natsbus.Dial(t.Context(), natsbus.DialOptions{Cluster: "app", URLs: []string{"nats://" + c.Addr("n2").NATS}})
	lab.Must(err)
	defer client.Close()
	var all []events.Event
	await := func(kind events.Kind) {
		lab.Eventually(string(kind), func() error {
			all = nil
			err := client.Past(t.Context(), events.Filter{From: events.FromStart()}, func(e events.Event) error {
				all = append(all, e)
				return nil
			})
			if !slices.ContainsFunc(all, func(e events.Event) bool { return e.Kind() == kind && e.Subject == "n1" }) {
				return errors.Join(err, errors.New("it is not in the stream"))
			}
			return err
		})
	}
	await(events.SlotCreated)
	before := len(all)

	lab.Mesh.Link("n1", "n3").Cut()
	lab.Exec("n1", `INSERT INTO item VALUES (1)`)
	lab.Exec("n1", `INSERT INTO item VALUES (2)`)
	lab.CaughtUp("n1", "n2")
	lab.Mesh.Link("n1", "n2").Cut()
	lab.Exec("n1", `INSERT INTO item VALUES (3)`)
	lab.Must(c.KillNode(t.Context(), "n1"))
	lab.Mesh.Link("n1", "n2").Sever()
	lab.Mesh.Link("n1", "n3").Sever()
	await(events.RecoveryVerified)
	lab.Must(lab.Mesh.Heal(), c.StartNode(t.Context(), "n1"))
	await(runend.Kind)
	lab.Eventually("the cluster is healthy again", settled)
	await(runend.Kind)

	story := all[before:]
	slices.SortStableFunc(story, func(a, b events.Event) int { return a.Time.Compare(b.Time) })
	var got strings.Builder
	begun := map[string]bool{}
	for _, e := range story {
		ofTheStart := e.Kind() == events.SlotCreated || e.Kind() == events.PrimaryChanged
		// If another agent gets the lock first, it delivers n1's last transaction in a run of its own.
		helps := e.Subject != "n1" && slices.Contains([]events.Kind{events.RecoveryPlanned, events.RecoveryStarted, runend.Kind}, e.Kind())
		// If n1's agent joins a rejoin that is half done, it announces a plan for the rest.
		joins := e.Kind() == events.RecoveryPlanned && e.Source == "/healer/app/n1" && begun[e.Recovery]
		begun[e.Recovery] = true
		if !ofTheStart && !helps && !joins {
			got.WriteString(told(e))
		}
	}
	if d := cmp.Diff(strings.Split(crashStory, "\n")[1:], strings.Split(got.String(), "\n")); d != "" {
		t.Errorf("the story (-want +got):\n%s", d)
	}
}
