package soak

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"healer/chaos/fault"
	"healer/chaos/scenario"
)

// obliging is a world in which every command succeeds.
type obliging struct{ fault.World }

func (obliging) Nodes() []string { return scenario.NodeNames(3) }

func (obliging) Command(context.Context, []string) error { return nil }

// TestAwaitWrites: writes are demanded when the other fault is over, and before the awaiting one ends.
func TestAwaitWrites(t *testing.T) {
	for outages, answer := range []error{nil, errors.New("no primary")} {
		synctest.Test(t, func(t *testing.T) {
			line := newTimeline(obliging{}, time.Now(), newHub(), t.Logf)
			asked := false
			line.writes = func(context.Context) error {
				asked = true
				if all := line.faults(); all[0].Until != 0 || all[1].Until == 0 {
					t.Errorf("writes are demanded with the faults %+v", all)
				}
				return answer
			}
			f := fault.Fault{Kind: fault.Command, Run: []string{"stop"}, Undo: []string{"start"}}
			line.run(t.Context(), []scenario.Event{
				{For: 2 * time.Second, AwaitWrites: true, Fault: f},
				{At: time.Second, For: 5 * time.Second, Fault: f},
			}, time.Second)
			if !asked || len(line.outages.All()) != outages || len(line.active) > 0 {
				t.Errorf("asked: %t; outages: %q; %d faults are left", asked, line.outages.All(), len(line.active))
			}
		})
	}
}
