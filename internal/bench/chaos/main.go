// Command chaos puts the results of a chaos soak into the documentation: from JSON
// lines, as healer chaos soak -o json prints them, the tables and the plots.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"slices"
	"strings"

	"healer/chaos/report"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

func main() { bench.Main(run) }

func run(_ context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("chaos", flag.ContinueOnError)
	docs := flags.String("docs", "", "the document whose tables are rewritten; empty: they are printed")
	svg := flags.String("svg", "", "where the plots are written; empty: nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	var all []report.Result
	for _, path := range flags.Args() {
		got, err := figures.ReadRuns(path)
		if err != nil {
			return err
		}
		all = append(all, got...)
	}
	if len(all) == 0 {
		return errors.New("no results: name files of JSON lines, as healer chaos soak -o json prints them")
	}
	// Runs that have a table of their own are not plotted.
	plotted := slices.DeleteFunc(slices.Clone(all), func(r report.Result) bool {
		return r.Commit != "" || r.DDLTriggers || strings.HasPrefix(r.Name, "wallets-")
	})
	if *svg != "" && len(plotted) > 0 {
		if err := os.WriteFile(*svg, report.SVG(plotted), 0o600); err != nil {
			return err
		}
	}
	if *docs == "" {
		_, err := io.WriteString(out, report.Markdown(all))
		return err
	}
	return report.Rewrite(*docs, all)
}
