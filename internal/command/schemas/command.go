// Package schemas is `healer schema`, which compares the schemas of the nodes.
package schemas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/escape"
	"healer/internal/command/reach"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/drift"
	"healer/internal/text/remedy"
)

// The exit codes, as those of `healer verify`.
const (
	exitDiffer  = 1
	exitUnknown = 3
)

// Command is `healer schema`, with more subcommands.
func Command(check config.DSNCheck, more ...*cobra.Command) *cobra.Command {
	cmd := cli.Parent("schema", "Compare the schemas of the nodes, and make them equal", cli.NoArgs)
	cmd.AddCommand(diffCommand(check))
	cmd.AddCommand(more...)
	return cmd
}

func diffCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "diff", Short: "Show as SQL where the schemas of the nodes differ", Args: cli.NoArgs,
		Example: "  healer schema diff --config healer.yaml\n  healer schema diff --config healer.yaml --like n2",
		Long: strings.TrimSpace(`
Read the schema of every node, and show the statements that would make each one match a
reference node: the node in --like, or else the one with the most objects. Objects are
compared by name, so a renamed object appears as dropped and created: read the statements
before you run any. Objects listed in schema.local are left out, and so is the numbering of
sequences. The command changes nothing and needs no agent.

Exits 0 when the schemas are equal, 1 when they differ, 3 when a node could not be read.`),
	}
	file := cli.ConfigFlag(cmd)
	like := cmd.Flags().String("like", "", "show what makes the others like this `NODE`")
	var output string
	cli.OutputFlag(cmd, &output)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := cli.LoadConfig(cmd, *file, check)
		if err != nil {
			return err
		}
		if _, ok := c.Node(*like); !ok && cmd.Flags().Changed("like") {
			return cli.Usage(cmd, fmt.Errorf("--like %s: no such node; the configured nodes are %s", *like, strings.Join(c.Names(), ", ")))
		}
		schemas, spock, unread := read(cmd.Context(), c)
		if len(schemas) == 0 || *like != "" && schemas[*like] == nil {
			return &cli.Exit{Code: exitUnknown, Err: unread}
		}
		d := compare(c.Names(), schemas, *like, spock)
		switch err := cli.Show(escape.Script(cmd.OutOrStdout()), output, d, d.text); {
		case err != nil:
			return err
		case slices.ContainsFunc(d.Nodes, func(n node) bool { return len(n.Changes) > 0 }):
			return &cli.Exit{Code: exitDiffer, Err: unread}
		case unread != nil:
			return &cli.Exit{Code: exitUnknown, Err: unread}
		}
		return nil
	}
	return cmd
}

// read returns the schemas that can be read, whether a node has Spock, and why the others cannot.
func read(ctx context.Context, c *config.Config) (_ map[string]*catalog.Snapshot, spock bool, _ error) {
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return nil, false, err
	}
	defer r.Close()
	source, got := drift.Source{Servers: r.Servers, Local: c.Schema.Local}, make([]*catalog.Snapshot, len(c.Nodes))
	engines := make([]string, len(c.Nodes))
	errs := parallel.Errors(c.Names(), func(i int, name string) (err error) {
		got[i], err = source.Schema(ctx, name, nil)
		if err != nil {
			return err
		}
		return r.Servers[name].JSON(ctx, &engines[i], remedy.EngineSQL)
	})
	schemas := map[string]*catalog.Snapshot{}
	for i, name := range c.Names() {
		if errs[i] == nil {
			schemas[name] = got[i]
		}
	}
	return schemas, slices.Contains(engines, "spock"), errors.Join(errs...)
}

// diff is the result.
type diff struct {
	// Like is the node that the others are compared with.
	Like  string `json:"like"`
	Nodes []node `json:"nodes"`
}

type node struct {
	Name    string   `json:"name"`
	Changes []change `json:"changes"`
}

type change struct {
	What string   `json:"what"`
	SQL  []string `json:"sql"`
	// Destructive is set if it drops data, Rewrites if it locks the table while it goes through all rows.
	Destructive bool `json:"destructive,omitempty"`
	Rewrites    bool `json:"rewrites,omitempty"`
	// Problem says why the SQL is missing, or will not do by itself.
	Problem string `json:"problem,omitempty"`
}

func compare(names []string, schemas map[string]*catalog.Snapshot, like string, spock bool) diff {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return schemas[name] == nil })
	d := diff{Nodes: []node{}, Like: cmp.Or(like, slices.MaxFunc(names, func(a, b string) int { return len(schemas[a].Objects) - len(schemas[b].Objects) }))}
	for _, name := range names {
		if name == d.Like {
			continue
		}
		n := node{Name: name, Changes: []change{}}
		for _, c := range ddl.Compare(schemas[name], schemas[d.Like]) {
			if spock && len(c.SQL) > 0 { // for each change, because operators pick some
				c.SQL = append([]string{strings.TrimSuffix(remedy.Unreplicated, ";")}, c.SQL...)
			}
			n.Changes = append(n.Changes, change{c.String(), append([]string{}, c.SQL...), c.Destructive, c.Rewrites, c.Problem})
		}
		d.Nodes = append(d.Nodes, n)
	}
	return d
}

// text is a script for psql, in which all but the statements are comments. So is a statement with a problem.
func (d diff) text(w io.Writer) {
	comment := func(text string) {
		fmt.Fprintln(w, "-- "+strings.NewReplacer("\n", "\n-- ", "\r", "\n-- ").Replace(text))
	}
	for i, n := range d.Nodes {
		if i > 0 {
			fmt.Fprintln(w)
		}
		if len(n.Changes) == 0 {
			comment(n.Name + " has the schema of " + d.Like)
			continue
		}
		comment("on " + n.Name + ", for the schema of " + d.Like)
		for _, c := range n.Changes {
			switch {
			case c.Problem != "":
				comment(strings.Join(append([]string{c.What + ": " + c.Problem}, c.SQL...), "\n"))
				continue
			case c.Destructive:
				comment("this drops data")
			case c.Rewrites:
				comment("this locks the table while it goes through all rows")
			}
			fmt.Fprintln(w, strings.Join(c.SQL, ";\n")+";")
		}
	}
}
