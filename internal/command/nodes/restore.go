package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

// restoreOptions are the flags of `healer node restore`.
type restoreOptions struct {
	*fillOptions
	saveIn        string
	noSave, force bool
}

func restoreCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore NAME", Short: "Go back to a backup: refill all other nodes from a restored one",
		Long: strings.TrimSpace(`
Take a node that you have restored from a backup as the truth, and replace the schema and
the rows of all other nodes with its. Everything written since the backup is undone.

Start the restored server so that it stays in recovery: with recovery_target_action = pause,
which is the default, or with standby.signal. Otherwise it gets the later changes again.
The agents can keep running. All nodes must answer.

The command closes all nodes to writes, and saves the most advanced one with pg_dump. If it
fails up to there, it opens them again. It then ends the restored server's recovery, fills
the other nodes one by one, compares all rows, and opens the nodes. If it is killed, the
nodes stay closed until you run it again.

--dry-run reads all tables on two nodes, and lists those that would change.`),
		Example: "  healer node restore n1 --dry-run\n  healer node restore n1 --save-in /var/backups",
		Args:    oneNode(),
	}
	c, o, f := commonFlags(cmd, check), restoreOptions{fillOptions: copyFlags(cmd)}, cmd.Flags()
	f.StringVar(&o.saveIn, "save-in", ".", "save the rows that are replaced in this `DIR`")
	f.BoolVar(&o.noSave, "no-save", false, "do not save them: what was written since the backup is lost")
	f.BoolVar(&o.force, "force", false, "go on although the node does not look restored, or has received changes since")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.node = args[0]
		if err := errors.Join(o.check(), o.checkSaving(cmd)); err != nil {
			return cli.Usage(cmd, err)
		}
		m, err := c.open(cmd)
		if err != nil {
			return err
		}
		defer m.Close()
		result, err := m.restore(cmd, o)
		if err != nil {
			return err
		}
		return c.show(cmd, result)
	}
	return cmd
}

func (o *restoreOptions) checkSaving(cmd *cobra.Command) error {
	if o.noSave && cmd.Flags().Changed("save-in") {
		return errors.New("--save-in and --no-save contradict each other: give one")
	}
	if o.noSave {
		o.saveIn = ""
		return nil
	}
	if info, err := os.Stat(o.saveIn); err != nil || !info.IsDir() {
		return fmt.Errorf("--save-in %q: name a directory that exists", o.saveIn)
	}
	return nil
}

func (m *observed) restore(cmd *cobra.Command, o restoreOptions) (*restored, error) {
	if err := m.known(o.node); err != nil {
		return nil, err
	}
	ctx, say := cmd.Context(), cmd.ErrOrStderr()
	r := &member.Restore{
		Config: m.Config, Engine: m.Engine, Servers: m.Servers, Node: o.node, Force: o.force, SaveIn: o.saveIn, Say: say, AgentsIdle: m.agentsIdle,
		Choices: member.Choices{CatchUp: o.catchUp, Fill: o.fill, Display: &progress{out: say}, LockWait: lockWait},
		Rebuild: func(ctx context.Context, t planner.Trigger, p planner.Plan, seen topology.Observation, c member.Choices) (member.Report, error) {
			report, _, err := m.carryOut(ctx, workflow.Job{Plan: p, Trigger: t, Observation: seen, Member: c}, say)
			return report, err
		},
	}
	loss, err := r.Inspect(ctx, m.seen, o.dryRun || !o.yes)
	out := &restored{
		Node: o.node, Refilled: topology.Observation{Nodes: m.others(o.node)}.Names(), Loss: loss,
		saveIn: o.saveIn, oneWriter: m.Config.Writers == config.WritersPrimary,
	}
	if err != nil || o.dryRun {
		return out, err
	}
	if !o.yes {
		if err := cli.Confirm(cmd, o.node, "All nodes will be restored to this node's backup.", out.write); err != nil {
			return nil, err
		}
	}
	out.Restored, err = r.Run(ctx)
	out.Done = err == nil
	return out, err
}

// agentsIdle reports whether every agent that answers keeps clients away from its node, and runs no plan.
func (m *observed) agentsIdle(ctx context.Context) bool {
	for _, s := range reach.Answering(ctx, m.Config) {
		if s.Primary != nil && s.Primary.NotWritable == "" || s.Current != nil && s.Current.State == api.RecoveryRunning {
			return false
		}
	}
	return true
}

// restored is the result of `healer node restore`.
type restored struct {
	Node     string   `json:"node"`
	Refilled []string `json:"refilled"`
	// Done is true if all nodes are equal and open again.
	Done bool `json:"done"`
	member.Loss
	member.Restored

	saveIn    string
	oneWriter bool
}

func (r *restored) write(w io.Writer) {
	if r.Done {
		r.outcome(w)
	} else {
		r.preview(w)
	}
}

func (r *restored) preview(w io.Writer) {
	fmt.Fprintf(w, "%s get the schema and the rows of %s, and no node takes writes meanwhile\n", strings.Join(r.Refilled, ", "), r.Node)
	if r.Resumed {
		fmt.Fprintln(w, "an unfinished earlier run may have replaced rows already, so the current data is not saved again")
		return
	}
	since := "the backup"
	if !r.LastCommit.IsZero() {
		since = r.LastCommit.UTC().Format(time.DateTime+".000000") + " UTC"
	}
	fmt.Fprintf(w, "all that was committed after %s is undone; tables whose rows change: %d\n", since, len(r.Tables))
	if len(r.Tables) > 0 {
		var t cli.Table
		t.Row("TABLE", "ROWS ON "+r.ComparedWith, "ROWS AFTERWARDS")
		for _, l := range r.Tables {
			t.Row(l.Table, rowCount(l.Now), rowCount(l.Restored))
		}
		fmt.Fprint(w, t.String())
	}
	if len(r.Extensions) > 0 {
		fmt.Fprintf(w, "these extensions are dropped: %s\n", strings.Join(r.Extensions, ", "))
	}
	if r.saveIn == "" {
		fmt.Fprintln(w, "nothing is saved (--no-save)")
		return
	}
	fmt.Fprintf(w, "%s is first saved with pg_dump, in the directory %s\n", r.ComparedWith, r.saveIn)
}

func rowCount(rows *int64) string {
	if rows == nil {
		return "no table"
	}
	return fmt.Sprint(*rows)
}

func (r *restored) outcome(w io.Writer) {
	fmt.Fprintf(w, "the cluster is restored: %s equal %s (rows copied: %d)\n", strings.Join(r.Refilled, ", "), r.Node, r.RowsCopied)
	for _, s := range r.Saved {
		fmt.Fprintf(w, "the previous data of %s is saved in %s; read it with pg_restore\n", s.Node, s.File)
	}
	if r.Resumed {
		fmt.Fprintln(w, "the previous data is in the files that the earlier run saved: healer-*.dump")
	}
	for _, n := range r.Notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
	if r.oneWriter {
		fmt.Fprintln(w, "clients can write once the agents have elected a primary: healer status")
	}
}
