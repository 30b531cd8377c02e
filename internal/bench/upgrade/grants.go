package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// grants is what `healer grants` of one build prints.
type grants struct {
	build build
	sql   string
}

// startOld starts the old agents with a role that is no superuser, so they work with the triggers that they find.
func (c *cluster) startOld(ctx context.Context) error {
	file := c.File().With(func(a localcluster.Address) localcluster.Address {
		a.DSN += " user=healer"
		return a
	})
	if err := file.Write(c.Path()); err != nil {
		return err
	}
	c.triggers = map[string]grants{}
	if err := c.grant(ctx, older, c.Mesh.Names()); err != nil {
		return err
	}
	for _, node := range c.Mesh.Names() {
		if err := c.set(node, older); err != nil {
			return err
		}
	}
	return nil
}

// grant runs a build's grants as a superuser, which installs that build's event triggers.
func (c *cluster) grant(ctx context.Context, b build, nodes []string) error {
	for _, node := range nodes {
		sql, err := exec.CommandContext(ctx, c.opts.program(b), "grants", "--config", c.Path()).CombinedOutput()
		if err != nil {
			return fmt.Errorf("healer grants of the %s build: %w: %s", b, err, sql)
		}
		limited, cancel := context.WithTimeout(ctx, c.opts.limit)
		_, err = c.Mesh.Node(node).Exec(limited, string(sql))
		cancel()
		if err != nil {
			return fmt.Errorf("running the grants of the %s build: %w", b, err)
		}
		c.triggers[node] = grants{b, string(sql)}
	}
	return nil
}

// builds says what each node runs.
func (c *cluster) builds() string {
	var agents, triggers []build
	for _, node := range c.Mesh.Names() {
		agents, triggers = append(agents, c.buildOf(node)), append(triggers, c.triggers[node].build)
	}
	return fmt.Sprintf("agents %s, triggers %s", agents, triggers)
}

// records returns nil if the server records migrations, with the triggers that it was given.
func (c *cluster) records(ctx context.Context, s *localpg.Server) error {
	version, err := localpg.Value[string](ctx, s, `select healer_ddl.version() where healer_ddl.active()`)
	if err != nil {
		return fmt.Errorf("%s does not record: %w", s.Name(), err)
	}
	given := c.triggers[s.Name()]
	if !regexp.MustCompile(`version\(\) .*\b` + version + `\b`).MatchString(given.sql) {
		return fmt.Errorf("%s has the event triggers %s, not those of the %s build", s.Name(), version, given.build)
	}
	return nil
}
