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
// configuration, it continues with the old one, so that a typo does not take an agent down. reload returns an error
// only if that fails too.
func (a *agent) reload(ctx context.Context, o Options, next *config.Config) (*agent, error) {
	before := o
	before.Config = a.Config
	o.Config = next
	if err := reloadable(before.Config, o); err != nil {
		a.Log.Error("cannot reload the configuration; the old one stays in effect", "error", err)
		return a, nil
	}
	if reflect.DeepEqual(before.Config, next) {
		a.Log.Info("the configuration is unchanged")
		return a, nil
	}
	stop := func() error { return a.close(a.Log) }
	start := open
	whole := !onlyWorkDiffers(*before.Config, next)
	if !whole {
		stop = func() error { return a.closeWork(ctx) }
		start = a.renewWork
	}
	if err := stop(); err != nil {
		return nil, errors.Join(err, a.close(a.Log)) // a component may still be running, and must not run twice
	}
	fresh, err := start(ctx, o)
	if err == nil {
		a.Log.Info("the configuration was reloaded", "nodes", next.Names(), "mode", next.Mode, "all_parts", whole)
		return fresh, nil
	}
	a.Log.Error("cannot reload the configuration; the old one stays in effect", "error", err)
	fresh, err = start(ctx, before)
	if err != nil {
		return nil, errors.Join(err, a.close(a.Log))
	}
	return fresh, nil
}

// renewWork creates and starts new hooks and jobs after the old ones were closed.
func (a *agent) renewWork(ctx context.Context, o Options) (*agent, error) {
	a.Config = o.Config
	if err := inOrder(ctx, a.openWork, a.startWork); err != nil {
		return nil, errors.Join(err, a.closeWork(ctx))
	}
	return a, nil
}

// onlyWorkDiffers reports whether gossip, the election, NATS and the API can keep running with the next configuration.
// A change of any key that is not listed here restarts them.
func onlyWorkDiffers(c config.Config, next *config.Config) bool {
	// The NATS server's permissions depend on these names.
	if !slices.Equal(hooks.Names(c.Hooks), hooks.Names(next.Hooks)) {
		return false
	}
	c.Mode = next.Mode
	c.Profile = next.Profile
	c.Hooks = next.Hooks
	c.Recovery = next.Recovery
	c.Keeper = next.Keeper
	c.Slots = next.Slots
	c.History = next.History
	c.Verification = next.Verification
	c.Repairs = next.Repairs
	c.Links = next.Links
	c.Schema = next.Schema
	c.ByColumn = next.ByColumn
	c.Duplicates = next.Duplicates
	c.Merge = next.Merge
	c.Roles = next.Roles
	c.Primary.MayLoseLargeObjects = next.Primary.MayLoseLargeObjects
	return reflect.DeepEqual(&c, next)
}

func reloadable(now *config.Config, o Options) error {
	switch {
	case o.Config.Cluster != now.Cluster:
		return fmt.Errorf("the configuration file now names cluster %s, but a reload cannot rename the cluster: "+
			"set `cluster` back to %s", o.Config.Cluster, now.Cluster)
	case len(o.Config.Nodes) == 1:
		return errors.New("the configuration file lists only one node, and a single node needs no agent")
	}
	if _, err := ownEntry(o); err != nil {
		return err
	}
	return hooks.Check(o.Config.Hooks) // check now: closing the agent first would move the primary needlessly
}
