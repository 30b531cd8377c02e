package agent

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"healer/config"
	"healer/internal/agent/hooks"
)

// reload returns the agent with another file. A file with which the agent cannot run leaves it with the one
// that it has: a typing error must not cost the cluster an agent. There is an error only if that fails too.
func (a *Agent) reload(ctx context.Context, o Options, next *config.Config) (*Agent, error) {
	before := o
	before.Config, o.Config = a.working.Load().cfg, next
	if err := reloadable(before.Config, o); err != nil {
		a.log.Error("the configuration is not reloaded", "error", err)
		return a, nil
	}
	if reflect.DeepEqual(before.Config, next) {
		a.log.Info("the configuration is unchanged")
		return a, nil
	}
	stop, start := func() error { return a.close(a.log) }, open
	whole := !onlyWorkDiffers(*before.Config, next)
	if !whole {
		stop = func() error { return a.closeWork(ctx) }
		start = a.renewWork
	}
	if err := stop(); err != nil {
		return nil, errors.Join(err, a.close(a.log)) // a part may still run, and must not run twice
	}
	fresh, err := start(ctx, o)
	if err == nil {
		a.log.Info("the configuration was reloaded", "nodes", next.Names(), "mode", next.Mode, "all_parts", whole)
		return fresh, nil
	}
	a.log.Error("the configuration is not reloaded", "error", err)
	if fresh, err = start(ctx, before); err != nil {
		return nil, errors.Join(err, a.close(a.log))
	}
	return fresh, nil
}

// renewWork gives the agent new work after the old was closed.
func (a *Agent) renewWork(ctx context.Context, o Options) (*Agent, error) {
	if err := inOrder(ctx, o, a.openWork, a.startWork); err != nil {
		return nil, errors.Join(err, a.closeWork(ctx))
	}
	return a, nil
}

// onlyWorkDiffers reports whether gossip, the election, NATS and the API can go on with the next file. A key that is
// not named here restarts them.
func onlyWorkDiffers(c config.Config, next *config.Config) bool {
	if !slices.Equal(hooks.Names(c.Hooks), hooks.Names(next.Hooks)) { // NATS keeps readers away from these
		return false
	}
	c.Mode, c.Profile, c.Hooks = next.Mode, next.Profile, next.Hooks
	c.Recovery, c.Keeper, c.Slots, c.History = next.Recovery, next.Keeper, next.Slots, next.History
	c.Verification, c.Repairs, c.Links, c.Schema = next.Verification, next.Repairs, next.Links, next.Schema
	c.ByColumn, c.Duplicates, c.Merge = next.ByColumn, next.Duplicates, next.Merge
	return reflect.DeepEqual(&c, next)
}

func reloadable(now *config.Config, o Options) error {
	switch {
	case o.Config.Cluster != now.Cluster:
		return fmt.Errorf("the file is that of cluster %s, and this agent's data is that of %s", o.Config.Cluster, now.Cluster)
	case len(o.Config.Nodes) == 1:
		return errors.New("the file has only one node, which needs no agent")
	}
	if _, err := ownEntry(o); err != nil {
		return err
	}
	return hooks.Check(o.Config.Hooks) // closing the agent would move the primary for nothing
}
