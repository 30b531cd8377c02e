package reach

import (
	"context"
	"errors"
	"os"
	"time"

	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/setup/broker"
	"healer/postgres"
)

// Bus is the event bus of a command that ends when its work is done. It accepts events even without
// a broker, and nothing depends on it.
type Bus struct {
	*natsbus.Bus
	dir string
}

// OpenBus connects in the background; name is the source in its events. It does not use the broker
// of the node without, which may be gone.
func OpenBus(ctx context.Context, c *config.Config, name, without string) (*Bus, error) {
	dir, err := os.MkdirTemp("", name+"-")
	if err != nil {
		return nil, err
	}
	bus, err := natsbus.Connect(ctx, natsbus.Options{DialOptions: broker.Dial(c, name, without), Agent: name, Replicas: min(3, len(c.Nodes)), Dir: dir})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &Bus{Bus: bus, dir: dir}, nil
}

// Publish implements events.Publisher. A bus that could not be opened is nil, and drops the event.
func (b *Bus) Publish(e events.Event) error {
	if b == nil {
		return nil
	}
	return b.Bus.Publish(e)
}

// publishLimit is how long to wait for the stream, dialLimit how long for a broker: the work is
// done, and does not depend on the events.
const (
	publishLimit = 5 * time.Second
	dialLimit    = time.Second
)

// Finish waits until the stream has all events, at most publishLimit, and closes the bus. Events
// that it does not have by then are lost.
func (b *Bus) Finish(ctx context.Context) error {
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), publishLimit)
	defer cancel()
	var err error
	began := time.Now()
	for err == nil && b.Status().Pending > 0 {
		switch {
		case !b.Status().Connected && time.Since(began) > dialLimit:
			err = errors.New("no NATS server answers")
		case postgres.Pause(limited, 10*time.Millisecond) != nil:
			err = errors.New("timed out waiting for NATS to confirm that it has stored this command's events, so they may be missing from the cluster's event history")
		}
	}
	if err != nil {
		cancel() // closing the bus need not wait for it either
	}
	return errors.Join(err, b.Close(limited), os.RemoveAll(b.dir))
}
