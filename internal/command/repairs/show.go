package repairs

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/migration/dropped"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

func showCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show ID", Short: "Show the rows that a repair has replaced", Args: cli.OneRepair,
		Example: "  healer repairs show 20260131-120000-k3x7qa --config healer.yaml --table public.orders",
		Long: strings.TrimSpace(`
Show each version of a row that a repair has overwritten, deleted or discarded, with its
node, its values and the reason. Run it on the host that holds the repair.`),
	}
	f := flagsOf(cmd, check)
	table := cmd.Flags().String("table", "", "only this `TABLE`")
	limit := cmd.Flags().Uint("limit", 1000, "show at most this many versions of a table; 0: all")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := f.choose(cmd, args[0], *table)
		if err != nil {
			return err
		}
		s, err := c.show(*limit)
		return errors.Join(f.write(cmd.OutOrStdout(), s), err)
	}
	return cmd
}

// shown is the result of `healer repairs show`.
type shown struct {
	topology.Repair
	Tables []shownTable `json:"tables"`
}

type shownTable struct {
	Table string `json:"table"`
	// Versions counts those beyond the limit too.
	Versions int64      `json:"versions"`
	Rows     []shownRow `json:"rows"`
}

type shownRow struct {
	KeyColumns []string `json:"key_columns"`
	Columns    []string `json:"columns"`
	saved.Version
}

var errEnough = errors.New("the limit is reached")

// show reads the versions. With an error it has those that could be read.
func (c chosen) show(limit uint) (s shown, err error) {
	s.Repair = c.file.Repair
	for _, name := range c.tables {
		t := shownTable{Table: name.String(), Versions: c.file.Tables[name]}
		failed := c.file.Each(name, func(v gate.Saved) error {
			if dropped.IsDefinition(v) {
				v.Columns, v.Values = nil, nil // undo --dry-run shows it as SQL
			}
			t.Rows = append(t.Rows, shownRow{v.KeyColumns, v.Columns, saved.VersionOf(v)})
			if uint(len(t.Rows)) == limit {
				return errEnough
			}
			return nil
		})
		s.Tables = append(s.Tables, t)
		if !errors.Is(failed, errEnough) {
			err = errors.Join(err, failed)
		}
	}
	return s, err
}

func (s shown) table(w io.Writer) {
	fmt.Fprintf(w, "repair %s: %s, by %s at %s\n", s.ID, work(s.Repair), by(s.Repair), s.At.Format(time.RFC3339))
	for _, t := range s.Tables {
		var rows cli.Table
		rows.Row("KEY", "NODE", "FATE", "REASON", "SAVED VERSION")
		for _, r := range t.Rows {
			rows.Row(keyText(r.KeyColumns, r.Key), r.Node, r.Fate, r.Reason, pairs(r.Columns, r.Values))
		}
		fmt.Fprintf(w, "\n%s\n%s", printable(t.Table), &rows)
		if more := t.Versions - int64(len(t.Rows)); more > 0 {
			fmt.Fprintf(w, "and %d more: --limit 0 shows all\n", more)
		}
	}
	fmt.Fprintf(w, "\nto restore them, begin with: healer repairs undo %s --dry-run\n", s.ID)
}
