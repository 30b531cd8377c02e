// Package bench holds what all benches share: it runs them, stops them on an interrupt,
// and writes their results to a file and into the documentation.
package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Main runs a bench until it ends or is interrupted, and ends the process.
func Main(run func(ctx context.Context, args []string, out io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1) //nolint:forbidigo // only main functions call this
	}
}

// Write writes a file, and creates its directory.
func Write(file string, b []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o750), os.WriteFile(file, b, 0o600))
}

// WriteJSON writes results to a file.
func WriteJSON(file string, results any) error {
	b, err := json.MarshalIndent(results, "", "  ")
	if err != nil {
		return err
	}
	return Write(file, append(b, '\n'))
}

// ReadJSON reads what WriteJSON has written.
func ReadJSON[T any](file string) (results T, _ error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return results, err
	}
	if err := json.Unmarshal(b, &results); err != nil {
		return results, fmt.Errorf("%s: %w", file, err)
	}
	return results, nil
}

// Rewrite replaces the table between its marks in a document.
func Rewrite(doc, name, table string) error {
	begin, end := "<!-- "+name+" -->\n", "<!-- end "+name+" -->"
	b, err := os.ReadFile(doc)
	if err != nil {
		return err
	}
	before, rest, begins := strings.Cut(string(b), begin)
	_, after, ends := strings.Cut(rest, end)
	if !begins || !ends {
		return fmt.Errorf("%s has no %q followed by %q", doc, strings.TrimSpace(begin), end)
	}
	return os.WriteFile(doc, []byte(before+begin+table+end+after), 0o600)
}

// Median returns that of some values; 0 if there are none.
func Median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(values))
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// Milliseconds rounds to one decimal.
func Milliseconds(d time.Duration) float64 { return math.Round(float64(d.Microseconds())/100) / 10 }

// Numbers parses the value of a flag that lists numbers.
func Numbers(flag, list string, least int) (all []int, _ error) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < least {
			return nil, fmt.Errorf("-%s %s: give numbers of at least %d, with commas", flag, list, least)
		}
		all = append(all, n)
	}
	return all, nil
}
