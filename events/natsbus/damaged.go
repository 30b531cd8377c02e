package natsbus

import (
	"context"
	"errors"
	"os"
)

// errStore means that JetStream does not start with what it finds in its directory.
var errStore = errors.New("JetStream does not start")

// startOrSetAside starts the server. A store that JetStream cannot open, as after a power loss, is moved
// out of the way: no recovery needs it, and the other servers have its events.
func (o ServerOptions) startOrSetAside(ctx context.Context, auth *authenticator) (*instance, error) {
	s, damage := o.start(ctx, auth)
	if !errors.Is(damage, errStore) {
		return s, damage
	}
	aside, err := o.setAside()
	if err != nil {
		return nil, damage
	}
	s, err = o.start(ctx, auth)
	if err != nil { // so the store was not the cause
		return nil, errors.Join(damage, os.RemoveAll(o.StoreDir), os.Rename(aside, o.StoreDir))
	}
	orDiscard(o.Log).Error("the NATS store is damaged: it was set aside, and the events are fetched from the other servers",
		"component", "nats-server", "moved_to", aside, "error", damage)
	return s, nil
}

// setAside moves the store out of the way. Only the latest one is kept, so that they cannot fill the disk.
func (o ServerOptions) setAside() (string, error) {
	aside := o.StoreDir + ".damaged"
	if err := os.RemoveAll(aside); err != nil {
		return "", err
	}
	return aside, os.Rename(o.StoreDir, aside)
}
