// Command publish writes all measured tables again from the files in bench/out, and measures nothing.
package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

func main() { bench.Main(run) }

func run(_ context.Context, args []string, _ io.Writer) error {
	if len(args) > 0 {
		return fmt.Errorf("%q: publish takes no arguments", args)
	}
	if _, err := os.Stat("bench/out"); err != nil {
		return fmt.Errorf("%w: run this in the root of the repository", err)
	}
	return figures.Rewrite(".")
}
