package nodes

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/repairs"
	"healer/internal/repairs/permit"
)

func readmitCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "readmit NAME --config FILE", Short: "Take back a returned node that agents refuse",
		Long: strings.TrimSpace(`
Take back a node that has returned, and that agents refuse.

A standby was promoted without the node's last transactions, the server was restored from
a backup, or its slots are gone (timeline_forked, behind_watermark, rejoin_slot_missing,
rejoin_slot_lost, slot_recreated): the command compares all rows while writes go on. The node
gets what it lacks, and the others what it has written since. Where both have written a row,
the later write stands, and the other version of the row is kept in the file of
--replaced-rows. Then all read from each other again. If it is killed, run it again.

Nothing proves that it is the server that the others were reading from (identity_unknown):
you may know it. The command shows the evidence and the risk, and asks for the name of
the node. The agents then take it back as usual.

It refuses another server, and a node whose recovery is not finished.

Exits 0 when done or not needed, 1 when refused or failed, 64 on wrong usage.`),
		Example: "  healer node readmit n3 --config healer.yaml --dry-run\n  healer node readmit n3 --config healer.yaml --yes",
		Args:    oneNode,
	}
	c := commonFlags(cmd, check)
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	dryRun := cmd.Flags().Bool("dry-run", false, "show the evidence and what would be done, and change nothing")
	catchUp := cmd.Flags().Duration("catch-up-limit", time.Hour, "how long replication may take to catch up")
	replaced := cmd.Flags().String("replaced-rows", "replaced-rows.jsonl", "the `FILE` for versions of rows that were written on both sides and do not stand")
	prefer := cmd.Flags().String("prefer", "", "where nothing shows which version of a row is right, take that of this `NODE`")
	keep := cmd.Flags().String("keep", "", "where the two histories do not fit together, keep the rows of this `NODE`'s side")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *catchUp < time.Second {
			return cli.Usage(cmd, errors.New("--catch-up-limit must be 1s at least"))
		}
		return c.readmit(cmd, args[0], readmitOptions{dryRun: *dryRun, yes: *yes, catchUp: *catchUp, replaced: *replaced, prefer: *prefer, keep: *keep})
	}
	return cmd
}

// readmitOptions are the flags.
type readmitOptions struct {
	dryRun, yes            bool
	catchUp                time.Duration
	replaced, prefer, keep string
}

func (c *common) readmit(cmd *cobra.Command, node string, o readmitOptions) error {
	ctx := cmd.Context()
	m, err := c.open(cmd)
	if err != nil {
		return err
	}
	defer m.Close()
	for flag, name := range map[string]string{"prefer": o.prefer, "keep": o.keep} {
		if _, known := m.cfg.Node(name); !known && name != "" {
			return cli.Usage(cmd, fmt.Errorf("--%s %s: the file has no such node, but %s", flag, name, strings.Join(m.cfg.Names(), ", ")))
		}
	}
	r, err := m.planReadmit(ctx, node, o.catchUp)
	if err != nil {
		return err
	}
	r.DryRun = o.dryRun
	if o.dryRun || r.reunion == nil && (len(r.FencedOff) == 0 || r.Needless && !o.yes) {
		return c.write(cmd.OutOrStdout(), r, r.write)
	}
	warning := "Nobody checks that afterwards."
	if r.reunion != nil {
		r.reunion.out, r.reunion.prefer, r.reunion.keep, warning = cmd.ErrOrStderr(), o.prefer, o.keep, "This cannot be taken back."
	}
	if !o.yes {
		if err := cli.Confirm(cmd, node, warning, r.write); err != nil {
			return err
		}
	}
	if err := m.readmit(ctx, r, m.Repairs.Begin(repairs.Purpose{Work: permit.Readmit, Node: node}), o.replaced); err != nil {
		return err
	}
	return c.write(cmd.OutOrStdout(), r, r.write)
}
