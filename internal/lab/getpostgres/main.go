// Command getpostgres installs the PostgreSQL servers that the demo and the tests run, in
// the cache that they share. What is there already is left alone. Where they cannot be had,
// the system's own server has to do.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"time"

	"healer/internal/lab/conda"
	"healer/internal/lab/localpg"
)

// limit is for one download, on a slow line.
const limit = 10 * time.Minute

func main() {
	if err := run(os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "install PostgreSQL:", err)
		os.Exit(1)
	}
}

func run(out io.Writer) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	from := &conda.Downloader{Client: &http.Client{Timeout: limit}, Locate: conda.Locate}
	done := func(version, dir string) { fmt.Fprintf(out, "PostgreSQL %s: %s\n", version, dir) }
	err := localpg.Install(ctx, func(ctx context.Context, list, dir, prefix string) error {
		packages, err := conda.ParseList(list)
		if err != nil {
			return err
		}
		return conda.Install(ctx, from, packages, dir, prefix)
	}, done)
	if !errors.Is(err, conda.ErrNoAddress) && !errors.Is(err, localpg.ErrNoPackages) {
		return err
	}
	inst, missing := thisSystem().server(ctx, err)
	if missing != nil {
		return missing
	}
	fmt.Fprintf(out, "Using what this machine has (%v)\n", err)
	done(inst.Version, inst.BinDir)
	return nil
}
