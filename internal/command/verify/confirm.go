package verify

import (
	"fmt"
	"io"
	"os"

	"github.com/charmbracelet/x/term"
	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/compare/rowsync"
)

// confirmSource shows a person what --source would do, and asks. Scripts are not asked.
func (s *settings) confirmSource(cmd *cobra.Command, c *config.Config, nodes []string, patterns []pattern) error {
	if in, ok := cmd.InOrStdin().(*os.File); s.source == "" || s.dryRun || s.yes || !ok || !term.IsTerminal(in.Fd()) {
		return nil
	}
	preview := *s
	preview.dryRun = true
	doc, err := preview.compare(cmd, c, nodes, patterns)
	if err != nil || doc.Result == rowsync.Equal {
		return err
	}
	means := "The rows of all nodes will be made equal to those of " + s.source + "."
	return cli.Confirm(cmd, s.source, means, func(w io.Writer) {
		doc.table(w)
		doc.deletions(w, s.source)
	})
}

// deletions counts by table the rows that the source lacks. Beyond those that are listed, the numbers of
// rows show how many that is at least.
func (d document) deletions(w io.Writer, source string) {
	listed := map[string]int64{}
	for _, x := range d.Differences {
		if x.Winner == "" && len(x.Losers) > 0 {
			listed[x.Table]++
		}
	}
	for _, t := range d.Tables {
		n, least := listed[t.Table], ""
		if has, compared := t.Rows[source]; compared && t.Partial() {
			for _, rows := range t.Rows {
				n, least = max(n, rows-has), "at least "
			}
		}
		if n > 0 {
			fmt.Fprintf(w, "WILL DELETE %s%s of %s, which %s lacks\n", least, count(n, "row", "rows"), clean(t.Table), source)
		}
	}
}
