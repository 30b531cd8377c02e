package repairs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

// agentsWithin is the time limit for the agents' answers.
const agentsWithin = 5 * time.Second

// ask returns the answer of each node's agent. One that gives none has a Problem.
func ask(ctx context.Context, c *config.Config, id string) []api.Repairs {
	ctx, cancel := context.WithTimeout(ctx, agentsWithin)
	defer cancel()
	client, err := reach.Client(c, reach.Files{})
	if err != nil {
		return []api.Repairs{{Problem: err.Error()}}
	}
	out := make([]api.Repairs, len(c.Nodes))
	var asking sync.WaitGroup
	for i, n := range c.Nodes {
		asking.Go(func() {
			got, err := api.FetchRepairs(ctx, client, n.API, id)
			if err != nil || got.Cluster != c.Cluster {
				got = api.Repairs{Problem: "the agent of " + n.Name + " does not answer"}
			}
			out[i] = got
		})
	}
	asking.Wait()
	return out
}

// dirs are where repairs may be on this host that no running agent tells of.
func (f *flags) dirs(c *config.Config) []string {
	return []string{repairs.UserDir(c.Cluster), repairs.AgentDir(f.dataDir)}
}

// chosen is a repair on this host, with the tables that a command is about.
type chosen struct {
	reason string
	cfg    *config.Config
	file   *saved.File
	tables []topology.TableName
}

func (f *flags) choose(cmd *cobra.Command, id, table string) (c chosen, err error) {
	c.cfg, err = cli.LoadConfig(cmd, *f.file, f.check)
	if err != nil {
		return c, err
	}
	c.file, err = f.find(cmd.Context(), c.cfg, id)
	if err != nil {
		return c, err
	}
	if c.file.Cluster != c.cfg.Cluster {
		return c, cli.Usage(cmd, fmt.Errorf("repair %s belongs to cluster %s, not %s: pass that cluster's configuration file with --config", id, c.file.Cluster, c.cfg.Cluster))
	}
	c.tables, err = tablesOf(c.file, table)
	if err != nil {
		return c, cli.Usage(cmd, err)
	}
	return c, nil
}

// find opens a repair, or says where it is.
func (f *flags) find(ctx context.Context, c *config.Config, id string) (*saved.File, error) {
	for _, dir := range f.dirs(c) {
		if file, err := saved.Open(dir, id); !outOfReach(err) {
			return file, err
		}
	}
	said := []string{fmt.Sprintf("no running agent knows a repair %q, and this user cannot find it in %s", id, strings.Join(f.dirs(c), " or "))}
	for _, agent := range ask(ctx, c, id) {
		if len(agent.Repairs) > 0 {
			return openAgents(agent.Repairs[0].Directory, id, agent)
		}
		if agent.Problem != "" {
			said = append(said, agent.Problem)
		}
	}
	return nil, codes.New("repair_unknown").
		Remedy("see healer repairs list; if a command made the repair, run this as the same user on the same host; "+
			"if its agent is stopped, use --data-dir").
		Errorf("%s", strings.Join(said, "; "))
}

func openAgents(dir, id string, agent api.Repairs) (*saved.File, error) {
	file, err := saved.Open(dir, id)
	if !outOfReach(err) {
		return file, err
	}
	return nil, codes.New("repair_elsewhere").Errorf("cannot read the saved rows from here: the agent of %s saved the "+
		"rows of repair %s on host %s, in directory %s", agent.Agent, id, agent.Repairs[0].Host, dir)
}

func outOfReach(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
}
