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

// reload applies a new configuration and returns the agent to use from now on. If the agent cannot run with the new
// configuration, it continues with the old one, so that a typo does not take an agent down. reload returns an error only if
// that fails too.
func (a *Agent) reload(ctx context.Context, o Options, next *config.Config) (*Agent, error) {
	before := o
	before.Config, o.Config = a.working.Load().cfg, next
	if err := reloadable(before.Config, o); err != nil {
		a.log.Error("cannot reload the configuration; the old one stays in effect", "error", err)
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
		return nil, errors.Join(err, a.close(a.log)) // a component may still be running, and must not run twice
	}
	fresh, err := start(ctx, o)
	if err == nil {
		a.log.Info("the configuration was reloaded", "nodes", next.Names(), "mode", next.Mode, "all_parts", whole)
		return fresh, nil
	}
	a.log.Error("cannot reload the configuration; the old one stays in effect", "error", err)
	fresh, err = start(ctx, before)
	if err != nil {
		return nil, errors.Join(err, a.close(a.log))
	}
	return fresh, nil
}

// renewWork creates and starts new hooks and jobs after the old ones were closed.
func (a *Agent) renewWork(ctx context.Context, o Options) (*Agent, error) {
	if err := inOrder(ctx, o, a.openWork, a.startWork); err != nil {
		return nil, errors.Join(err, a.closeWork(ctx))
	}
	return a, nil
}

// onlyWorkDiffers reports whether gossip, the election, NATS and the API can keep running with the next configuration. A change
// of any key that is not listed here restarts them.
func onlyWorkDiffers(c config.Config, next *config.Config) bool {
	if !slices.Equal(hooks.Names(c.Hooks), hooks.Names(next.Hooks)) { // the NATS server's permissions depend on these names
		return false
	}
	c.Mode, c.Profile, c.Hooks = next.Mode, next.Profile, next.Hooks
	c.Recovery, c.Keeper, c.Slots, c.History = next.Recovery, next.Keeper, next.Slots, next.History
	c.Verification, c.Repairs, c.Links, c.Schema = next.Verification, next.Repairs, next.Links, next.Schema
	c.ByColumn, c.Duplicates, c.Merge = next.ByColumn, next.Duplicates, next.Merge
	c.Roles, c.Primary.MayLoseLargeObjects = next.Roles, next.Primary.MayLoseLargeObjects
	return reflect.DeepEqual(&c, next)
}

func reloadable(now *config.Config, o Options) error {
	switch {
	case o.Config.Cluster != now.Cluster:
		return fmt.Errorf("the configuration file now names cluster %s, but a reload cannot rename the cluster: set `cluster` back to %s",
			o.Config.Cluster, now.Cluster)
	case len(o.Config.Nodes) == 1:
		return errors.New("the configuration file lists only one node, and a single node needs no agent")
	}
	if _, err := ownEntry(o); err != nil {
		return err
	}
	return hooks.Check(o.Config.Hooks) // check now: closing the agent first would move the primary needlessly
}
