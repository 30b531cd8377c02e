// Package repairs is `healer repairs list`, `show` and `undo`. Agents tell which repairs they hold; the
// rows are read only from files on this host.
package repairs

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

// Commands are the additional commands of `healer repairs`.
func Commands(check config.DSNCheck) []*cobra.Command {
	return []*cobra.Command{listCommand(check), showCommand(check), undoCommand(check)}
}

// flags are common to all commands here.
type flags struct {
	file            *string
	output, dataDir string
	check           config.DSNCheck
}

func flagsOf(cmd *cobra.Command, check config.DSNCheck) *flags {
	f := &flags{file: cli.ConfigFlag(cmd), check: check}
	cli.OutputFlag(cmd, &f.output)
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "/var/lib/healer", "the data `DIR`ectory of an agent on this host that does not run")
	return f
}

// result is what a command writes, as JSON or as a table.
type result interface{ table(w io.Writer) }

func (f *flags) write(w io.Writer, r result) error { return cli.Show(w, f.output, r, r.table) }

// tablesOf are the tables of a repair; only the named one, with or without its schema, if there is a name.
func tablesOf(f *saved.File, name string) ([]topology.TableName, error) {
	all := slices.SortedFunc(maps.Keys(f.Tables), topology.TableName.Compare)
	if name == "" {
		return all, nil
	}
	named := slices.DeleteFunc(slices.Clone(all), func(t topology.TableName) bool { return t.String() != name && t.Name != name })
	if len(named) != 1 {
		return nil, fmt.Errorf("--table %s: repair %s has no such table; name one of %v", name, f.ID, all)
	}
	return named, nil
}

// printable quotes text that is ambiguous in a list, or could control the terminal.
func printable(s string) string {
	if s == "" || s == "NULL" || !utf8.ValidString(s) || strings.ContainsAny(s, `,"`) || strings.ContainsFunc(s, unicode.IsControl) {
		return strconv.Quote(s)
	}
	return s
}

// pairs lists values as name=value; nil is NULL.
func pairs(names []string, values []*saved.Text) string {
	parts := make([]string, len(values))
	for i, v := range values {
		parts[i] = "NULL"
		if v != nil {
			parts[i] = printable(string(*v))
		}
		if i < len(names) {
			parts[i] = printable(names[i]) + "=" + parts[i]
		}
	}
	return strings.Join(parts, ", ")
}

func keyText(names []string, key []saved.Text) string {
	values := make([]*saved.Text, len(key))
	for i := range key {
		values[i] = &key[i]
	}
	return pairs(names, values)
}
