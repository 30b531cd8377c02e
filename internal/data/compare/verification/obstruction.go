package verification

import (
	"context"
	"errors"
	"time"

	"healer/postgres"
)

// obstruction is a state of the mesh in which no rows can be compared.
type obstruction string

func (o obstruction) Error() string { return string(o) }

const (
	// lookAgain is how often an obstruction is rechecked between rounds of comparison. The check queries no server.
	lookAgain = 500 * time.Millisecond
	// resuming is shown as the obstacle from the end of an obstruction until the next round has finished.
	resuming = "the comparison was held up, and is catching up now"
)

// rest waits until the next round is due. failure is the result of the previous round. If that was an obstruction, rest keeps
// the reported obstacle up to date, and returns as soon as the obstruction ends.
func (v *Verifier) rest(ctx context.Context, pause time.Duration, failure error) error {
	if _, obstructed := errors.AsType[obstruction](failure); !obstructed {
		return postgres.Pause(ctx, pause)
	}
	for ; pause > 0; pause -= lookAgain {
		if err := postgres.Pause(ctx, min(pause, lookAgain)); err != nil {
			return err
		}
		_, obstacle := v.o.Mesh.Last()
		if obstacle == "" {
			obstacle, pause = resuming, 0
		}
		v.mu.Lock()
		v.state.Obstacle = obstacle
		v.mu.Unlock()
	}
	return nil
}
