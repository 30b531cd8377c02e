package clustertest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// An agent takes a changed file, and keeps running with the one it has if it cannot.
func TestReload(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	reload := func(change func(*config.Config), logged string, mode config.Mode) {
		t.Helper()
		next := *c.cfg
		next.Nodes = slices.Clone(next.Nodes)
		change(&next)
		c.agents["n2"].reload <- &next
		c.Eventually("n2 has logged "+logged+", and is healthy", func() error {
			if !strings.Contains(c.said("n2"), logged) {
				return fmt.Errorf("its log lacks %q", logged)
			}
			s, err := c.status("n2")
			if err == nil && (s.Mode != string(mode) || s.State != api.Healthy) {
				err = fmt.Errorf("mode %s, %s: %v", s.Mode, s.State, s.Reasons)
			}
			return err
		})
	}
	reload(func(*config.Config) {}, "is unchanged", config.ModeAuto)
	reload(func(f *config.Config) { f.Cluster = "other" }, "now names cluster other", config.ModeAuto)
	reload(func(f *config.Config) { f.Nodes = slices.Delete(f.Nodes, 1, 2) }, "is not in the configuration file", config.ModeAuto)
	reload(func(f *config.Config) {
		f.Mode, f.Hooks = config.ModeObserve, []config.Hook{{On: ">", Exec: []string{"/no/such/program"}}}
	}, "/no/such/program", config.ModeAuto)
	reload(func(f *config.Config) { f.Mode, f.API.TokenFile = config.ModeObserve, "/no/such/token" }, "/no/such/token", config.ModeAuto)
	reload(func(f *config.Config) { f.Mode = config.ModeAdvise }, "all_parts=false", config.ModeAdvise)
	reload(func(f *config.Config) { f.Primary.Prefer = []string{"n3"} }, "all_parts=true", config.ModeAuto)
}

// Load balancers notice nothing of new rules, also if all agents get them at once, and the agents then heal by them.
func TestReloadKeepsThePrimary(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withPrimary(t, localpg.Options{})
	for i, mode := range []config.Mode{config.ModeObserve, config.ModeAuto} {
		next := *c.cfg
		next.Mode = mode
		for _, n := range c.Mesh.Names() {
			c.agents[n].reload <- &next
		}
		c.Eventually("all agents have the new file", func() error {
			c.Must(c.check("n1", "/primary"), c.check("n2", "/writable"))
			if slices.ContainsFunc(c.Mesh.Names(), func(n string) bool { return strings.Count(c.said(n), "was reloaded") <= i }) {
				return errors.New("one has not logged it")
			}
			return nil
		})
		c.Must(c.check("n1", "/primary"))
	}
	c.loseWithGap()
	c.becomes("20", "SELECT amount::text FROM account WHERE id = 1", "n2", "n3")
	c.oneOf("n2", "n3")
}
