package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/data/migration/agreed"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// schemaOrder is the options of `healer schema sync`.
type schemaOrder struct {
	order
	from, dataDir string
}

// schemasSynced is the JSON result of `healer schema sync`.
type schemasSynced struct {
	Plans []*ran `json:"plans"`
	// Left names the changes that are left to a person.
	Left *planner.Refusal `json:"left,omitempty"`
	// behind is set if a node has yet to apply recorded changes.
	behind bool
}

// SchemaSyncCommand is `healer schema sync`.
func SchemaSyncCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sync",
		Short: "Apply one node's schema changes on the others",
		Long: strings.TrimSpace(`
Apply one node's schema changes on the others, as agents do with schema.heal: auto. The
command ignores the mode and pauses. Tables and columns that it drops are saved first, for
healer repairs undo.

Agents remember the schema that the nodes last had in common, which shows who has changed
what. So run the command on an agent's host, as a user who may read its data directory.
Without that record, --from NODE creates on the other nodes what they lack, but renames and
drops nothing.

Exits 0 when all changes are applied, and 1 when one is left.`),
		Example: "  healer schema sync --dry-run\n  healer schema sync --from n1 --yes",
		Args:    cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	o := schemaOrder{}
	fs := cmd.Flags()
	fs.StringVar(&o.dataDir, "data-dir", "/var/lib/healer", "the data `DIR`ectory of an agent on this host")
	fs.StringVar(&o.from, "from", "", "create on the other nodes what only this `NODE` has")
	fs.BoolVar(&o.dryRun, "dry-run", false, "show the plans with their statements, and do nothing")
	fs.BoolVar(&o.yes, "yes", false, "do not ask for the name of the cluster")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		known := func(m *cluster) error {
			if !fs.Changed("from") {
				return nil
			}
			return m.known("from", o.from)
		}
		return f.run(cmd, known, func(m *cluster) error { return m.syncSchemas(cmd, f, o) })
	}
	return cmd
}

// syncSchemas plans, asks for confirmation, and runs the plans one after the other. Each skips what an earlier one has made.
func (m *cluster) syncSchemas(cmd *cobra.Command, f *flags, o schemaOrder) error {
	ctx := cmd.Context()
	all, err := m.planSchemas(ctx, o)
	if err != nil {
		return err
	}
	if len(all.Plans) > 0 && !o.dryRun && !o.yes {
		means := "This changes the schema of cluster " + m.Config.Cluster + "."
		if err := cli.Confirm(cmd, m.Config.Cluster, means, all.table); err != nil {
			return err
		}
	}
	var errs []error
	for _, d := range all.Plans {
		if !o.dryRun && errors.Join(errs...) == nil {
			if err := m.carryOut(ctx, o.order, d, cmd.ErrOrStderr()); err != nil {
				return err
			}
			errs = append(errs, d.verdict(ctx))
		}
	}
	if all.Left != nil {
		errs = append(errs, codes.New(schemachange.CodeManual).Remedy(all.Left.Remedy).Errorf("%s", all.Left.Why))
	}
	return errors.Join(append(errs, cli.Show(cmd.OutOrStdout(), f.output, all, all.table))...)
}

func (m *cluster) planSchemas(ctx context.Context, o schemaOrder) (*schemasSynced, error) {
	w := planner.World{Observation: m.observe(ctx), Memory: map[string]topology.Memory{}, Orders: planner.Orders{Policy: m.policy(o.order)}}
	var lost []string
	for _, n := range w.Observation.Nodes {
		if n.Engine != "" {
			return nil, engine.Unsupported(n.Engine, "replicate schema changes through Healer", "let "+n.Engine+" replicate DDL")
		}
		if !n.Reachable {
			lost = append(lost, n.Name)
		}
		w.Lives, w.Memory[n.Name] = append(w.Lives, planner.Life{Node: n.Name, State: planner.StateUp}), topology.Memory{Identity: n.Identity}
	}
	memory, q, err := m.readSchemas(ctx, o, w)
	if err != nil {
		return nil, err
	}
	d := memory.Decide(q)
	if m.Config.Schema.Triggers || len(d.Works)+len(d.Left) == 0 && !d.Unfinished {
		_, w.Flows, err = m.stoppedLinks(ctx)
		if err != nil {
			return nil, err
		}
		q = schemachange.Records{Finder: linkheal.NewFinder(m.Engine, m.Servers, slog.New(slog.DiscardHandler)), Servers: m.Servers}.Ask(ctx, w, q)
		d = memory.Decide(q)
		d.Unfinished = d.Unfinished || schemachange.Outdated(w, q)
	}
	all := &schemasSynced{Plans: []*ran{}, behind: len(q.Behind) > 0}
	for _, p := range schemachange.Plans(w, d, q) {
		if p.Refusal != nil {
			all.Left = p.Refusal
			continue
		}
		all.Plans = append(all.Plans, &ran{planned: planned{p.Plan, append([]string{}, lost...), nil}, DryRun: o.dryRun, t: p.Trigger, obs: w.Observation, schema: p.Work})
	}
	return all, nil
}

// readSchemas reads the nodes, and gives them to an agent's memory, or to one that the operator's word makes.
func (m *cluster) readSchemas(ctx context.Context, o schemaOrder, w planner.World) (memory *agreed.Memory, q agreed.Question, err error) {
	followers, sound := w.SchemaRoles()
	q, memory = agreed.Question{Now: map[string]agreed.Reading{}, Sound: sound, Confirmed: true}, agreed.New()
	if o.from == "" {
		memory, err = agreed.Open(agreed.File(o.dataDir))
		if err != nil || memory.Empty() {
			return nil, q, codes.New("schema_unknown").
				Wrap(errors.Join(fmt.Errorf("cannot tell which node changed its schema: "+
					"directory %s has no record of the last schema that the nodes had in common", o.dataDir), err))
		}
	} else if !slices.Contains(sound, o.from) {
		return nil, q, codes.New(string(planner.NodeNotReady)).On(o.from).
			Remedy("healer status shows why; wait until the node is healthy, or name another node with --from").
			Errorf("cannot copy schema changes from this node, " +
				"because it is not a fully replicating member of the cluster at the moment")
	}
	for _, node := range followers {
		now, err := schemachange.Read(ctx, m.Servers[node], m.Config.Schema.Local, nil)
		if err == nil {
			q.Now[node], err = memory.Check(ctx, m.Servers[node], now)
		}
		if err != nil {
			return nil, q, err
		}
	}
	if o.from == "" {
		memory.Learn(q.Now)
	} else {
		memory.Assume(o.from, q.Now)
	}
	return memory, q, nil
}

func (s *schemasSynced) table(w io.Writer) {
	for _, d := range s.Plans {
		d.table(w)
	}
	switch {
	case s.behind:
		fmt.Fprintln(w, "some schema changes are still being replicated by the subscriptions, so this command leaves them alone: see healer status")
	case len(s.Plans) == 0 && s.Left == nil:
		fmt.Fprintln(w, "no node is missing a schema change from another node")
	}
}
