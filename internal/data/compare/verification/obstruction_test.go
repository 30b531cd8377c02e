package verification

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"healer/postgres"
	"healer/topology"
)

func TestAnObstacleIsShownOnlyWhileItIsTrue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, began := newOneRow(t), time.Now()
		// The obstacle changes a second after a round.
		obstacles := []string{"", "not all nodes can be read", "a node is fenced off", ""}
		v := m.start()
		v.o.Mesh.Last = func() (topology.Observation, string) {
			obs, _ := m.observe()
			return obs, obstacles[max(time.Since(began)-time.Second, 0)/time.Minute]
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go v.Run(ctx)
		for i, want := range obstacles {
			wait := time.Duration(i)*time.Minute + 2*time.Second
			if i == 1 {
				wait += defaultInterval // only a round finds the first one
			}
			if err := postgres.Pause(ctx, wait-time.Since(began)); err != nil {
				t.Fatal(err)
			}
			if got := v.State().Obstacle; got != want {
				t.Errorf("after %s the obstacle is %q, want %q", wait, got, want)
			}
		}
	})
}
