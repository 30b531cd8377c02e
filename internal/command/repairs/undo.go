package repairs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/verify"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/migration/dropped"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

func undoCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "undo ID", Short: "Put back the rows that a repair has replaced", Args: cli.OneRepair,
		Example: "  healer repairs undo 20260131-120000-k3x7qa --config healer.yaml --dry-run",
		Long: strings.TrimSpace(`
Restore on all nodes the row versions that a repair has saved. Rows that were written since
the repair are skipped and listed. Rows that the repair only added are left in place. What
the undo replaces is saved under a new ID, and running it twice does no harm. Run it on the
host that holds the repair.

A table or a column that a schema change has dropped is created again, with its rows, on one
node. It reaches the others like any schema change.

A fenced node gets the rows when it rejoins.

Exits 0 when every row was restored or was written since, 1 when a row or a table could
not be restored, 64 on wrong usage.`),
	}
	f := flagsOf(cmd, check)
	table := cmd.Flags().String("table", "", "only this `TABLE`")
	reason := cmd.Flags().String("reason", "", "only the rows that were saved for this `REASON`, such as kept_side")
	dryRun := cmd.Flags().Bool("dry-run", false, "show what would be restored, and write nothing")
	limit := cmd.Flags().Duration("barrier-timeout", time.Minute, "wait this long for replication to catch up")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *limit <= 0 {
			return cli.Usage(cmd, errors.New("--barrier-timeout must be positive"))
		}
		c, err := f.choose(cmd, args[0], *table)
		if err != nil {
			return err
		}
		c, err = c.because(strings.ToLower(*reason))
		if err != nil {
			return err
		}
		c, drops := c.withoutDrops()
		r, err := verify.OpenRestorer(cmd.Context(), c.cfg, *limit)
		if err != nil {
			return err
		}
		defer r.Close()
		u, err := c.undo(cmd.Context(), r, *dryRun)
		if len(drops) > 0 && cmd.Context().Err() == nil {
			var failed error
			u.Dropped, failed = c.bringBack(cmd.Context(), r, drops, *dryRun)
			err = errors.Join(err, failed)
		}
		return errors.Join(f.write(cmd.OutOrStdout(), u), err)
	}
	return cmd
}

// because narrows the choice to the versions that were saved for a reason, unless that is empty.
func (c chosen) because(reason string) (chosen, error) {
	c.reason = reason
	if reason == "" {
		return c, nil
	}
	reasons, all := map[string]bool{}, c.tables
	c.tables = nil
	for _, name := range all {
		wanted := false
		if err := c.file.ByRow(name, func(versions []gate.Saved) error {
			for _, s := range versions {
				reasons[s.Reason], wanted = true, wanted || s.Reason == reason
			}
			return nil
		}); err != nil {
			return c, err
		}
		if wanted {
			c.tables = append(c.tables, name)
		}
	}
	if len(c.tables) == 0 {
		return c, fmt.Errorf("--reason %s: no row was saved for that reason; this repair has the reasons %s", reason, strings.Join(slices.Sorted(maps.Keys(reasons)), ", "))
	}
	return c, nil
}

func (c chosen) otherReason(s gate.Saved) bool {
	return s.Fate == dropped.Fate || c.reason != "" && s.Reason != c.reason
}

// undone is the result of `healer repairs undo`.
type undone struct {
	ID     string   `json:"id"`
	DryRun bool     `json:"dry_run"`
	Nodes  []string `json:"nodes"`
	// Away are fenced off, and get the rows when they are taken back.
	Away   []string      `json:"away,omitempty"`
	Tables []undoneTable `json:"tables"`
	// Dropped is what a schema change had dropped.
	Dropped *broughtBack `json:"dropped,omitempty"`
	// Saved says where the versions are that the undo has replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
}

type undoneTable struct {
	Table    string `json:"table"`
	Restored int    `json:"restored"`
	Already  int    `json:"already_restored"`
	// Skipped are the rows that were written since, or that the table refuses.
	Skipped []skipped `json:"skipped"`
	Error   string    `json:"error,omitempty"`
	refused int
}

type skipped struct {
	KeyColumns []string        `json:"key_columns"`
	Key        []saved.Text    `json:"key"`
	State      bykey.UndoState `json:"state"`
	Problem    string          `json:"problem,omitempty"`
}

// undo restores table by table: one that fails does not hold up the others. Rows that a constraint refuses are tried
// again at the end, all at once: the row that they wait for may be in another batch, or in another table.
func (c chosen) undo(ctx context.Context, r *verify.Restorer, dryRun bool) (u undone, err error) {
	u = undone{Tables: []undoneTable{}, ID: c.file.ID, DryRun: dryRun, Nodes: r.Nodes, Away: r.Away}
	restore := func(versions []gate.Saved) ([]bykey.Undone, error) { return r.Restore(ctx, versions, dryRun) }
	var aside []gate.Saved
	failures := map[topology.TableName]error{}
	for _, name := range c.tables {
		t := undoneTable{Table: name.String(), Skipped: []skipped{}}
		aside, failures[name] = c.undoTable(name, &t, aside, restore)
		u.Tables = append(u.Tables, t)
		if ctx.Err() != nil {
			break
		}
	}
	again := map[topology.TableName][]bykey.Undone{}
	if len(aside) > 0 {
		rows, failed := restore(aside)
		for _, row := range rows {
			again[row.Saved.Table] = append(again[row.Saved.Table], row)
		}
		for _, s := range aside {
			failures[s.Table] = cmp.Or(failures[s.Table], failed)
		}
	}
	for i, name := range c.tables[:len(u.Tables)] {
		t, failed := &u.Tables[i], failures[name]
		t.count(again[name])
		if failed == nil && t.refused > 0 {
			failed = fmt.Errorf("%d rows could not be restored: correct the problem that is listed for each row, and run the command again", t.refused)
		}
		if failed != nil {
			t.Error, err = failed.Error(), errors.Join(err, fmt.Errorf("table %s: %w", name, failed))
		}
	}
	u.Saved = r.Saved()
	return u, cmp.Or(err, ctx.Err())
}

// mostAside limits the versions of rows that depend on each other and are restored together.
const mostAside = 1_000_000

// undoTable restores a table in batches, and adds to aside the versions of the rows that a constraint refuses.
func (c chosen) undoTable(name topology.TableName, t *undoneTable, aside []gate.Saved, restore func([]gate.Saved) ([]bykey.Undone, error)) ([]gate.Saved, error) {
	err := c.file.ByRow(name, func(versions []gate.Saved) error {
		versions = slices.DeleteFunc(versions, c.otherReason)
		if len(versions) == 0 {
			return nil
		}
		rows, err := restore(versions)
		again := map[string]bool{}
		for _, row := range rows {
			again[row.Saved.Key.ID()] = row.State == bykey.UndoRefused && len(aside) < mostAside
		}
		t.count(slices.DeleteFunc(rows, func(row bykey.Undone) bool { return again[row.Saved.Key.ID()] }))
		aside = append(aside, slices.DeleteFunc(versions, func(s gate.Saved) bool { return !again[s.Key.ID()] })...)
		return err
	})
	return aside, err
}

func (t *undoneTable) count(rows []bykey.Undone) {
	for _, row := range rows {
		switch row.State {
		case bykey.UndoRestored:
			t.Restored++
		case bykey.UndoAlready:
			t.Already++
		default:
			s := skipped{KeyColumns: row.Saved.KeyColumns, Key: saved.VersionOf(row.Saved).Key, State: row.State}
			if row.State == bykey.UndoRefused {
				s.Problem = fmt.Sprint(row.Problem)
				t.refused++
			}
			t.Skipped = append(t.Skipped, s)
		}
	}
}

func (u undone) table(w io.Writer) {
	did := "restored"
	if u.DryRun {
		did = "would be restored"
		fmt.Fprintln(w, "dry run, nothing was changed; a constraint may still refuse a row")
	}
	for _, t := range u.Tables {
		fmt.Fprintf(w, "%s: %d %s, %d already restored, %d skipped\n", printable(t.Table), t.Restored, did, t.Already, len(t.Skipped))
		var rows cli.Table
		for _, s := range t.Skipped {
			rows.Row("  "+keyText(s.KeyColumns, s.Key), printable(cmp.Or(s.Problem, "written since")))
		}
		fmt.Fprint(w, &rows)
	}
	u.Dropped.table(w, did)
	for _, node := range u.Away {
		fmt.Fprintln(w, node, "is fenced off, and will get the rows when it rejoins")
	}
	if u.Saved != nil {
		fmt.Fprintln(w, u.Saved.Note())
	}
}
