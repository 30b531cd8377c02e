package sim_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"healer/detector/gossip/sim"
)

func TestReport(t *testing.T) {
	t.Parallel()
	for _, system := range []sim.System{sim.LAN, sim.Tuned} {
		setup := sim.Setup{
			System: system, Members: 3, Latency: time.Millisecond, Seed: 1,
			Crashes: 1, Quiet: 3 * time.Second, Settle: 3 * time.Second,
		}
		rows := []sim.Row{sim.Summary(setup, []sim.Outcome{try(t, setup)})}
		if table := sim.Table(rows); !strings.Contains(table, "| "+string(system)+" | 3 | 0 % |") {
			t.Errorf("%s has no row:\n%s", system, table)
		}
		if picture := sim.Picture(rows, 0); !bytes.Contains(picture, []byte("</svg>")) {
			t.Errorf("%s has no picture:\n%s", system, picture)
		}
	}
}
