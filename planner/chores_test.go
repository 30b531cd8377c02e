package planner_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"healer/planner"
	"healer/topology"
)

// explainChores runs the command `chores` of a golden test: `decide` at each of the seconds in its first
// argument, by an agent that does its chores on a mesh that stays as it is.
func explainChores(t *testing.T, d *datadriven.TestData) string {
	t.Helper()
	seconds := d.CmdArgs[0].Vals
	d.CmdArgs = d.CmdArgs[1:]
	guard := planner.GuardLimits{MaxBytes: 100 << 20, After: time.Minute}
	if disk, ok := d.Arg("disk"); ok { // what is free and max_wal_size in MiB, as under the profile
		d.CmdArgs = d.CmdArgs[1:]
		guard = planner.GuardLimits{Mesh: true, Disk: planner.Disk{FreeBytes: int64(number(t, disk.Vals[0])) << 20, MaxWALBytes: int64(number(t, disk.Vals[1])) << 20}}
	}
	w, b := parseWorld(t, d), strings.Builder{}
	w.Guard, w.Replayed = guard, map[string]topology.LSN{}
	for _, s := range seconds {
		w.Now = time.Unix(int64(1000+number(t, s)), 0)
		decided := planner.Decide(w)
		w.Notes = decided.Notes
		fmt.Fprintf(&b, "at %s s\n", s)
		for _, r := range decided.Chores.NearLimit {
			fmt.Fprintf(&b, "  warn of %s: %s\n", r.Slot.Name, r.Why)
		}
		for _, r := range decided.Chores.GiveUp {
			fmt.Fprintf(&b, "  drop %s: %s\n", r.Slot.Name, r.Why)
		}
		for _, r := range decided.Chores.Resume {
			if r.Bring {
				b.WriteString("  bring the missed rows\n")
			}
			fmt.Fprintf(&b, "  %s\n", r.Tried())
			w.Notes.Resumes.Failed(r.Tried(), false, w.Now)
		}
		for _, name := range decided.Chores.StopStreaming {
			fmt.Fprintf(&b, "  set streaming = off on %s\n", name)
		}
		for _, c := range decided.Chores.Crashes {
			if c.Mark {
				fmt.Fprintf(&b, "  mark a comparison on %s\n", c.Subscription.Provider)
			}
			fmt.Fprintf(&b, "  remember the crash of %s\n", c.Node)
			w.Replayed[c.Key()] = c.Subscription.Replayed
		}
	}
	return b.String()
}
