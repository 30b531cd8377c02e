package main

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/bench/figures"
)

// rounds returns 4 runs, of which one did not converge.
func rounds() []round {
	var out []round
	for i, ms := range []int{900, 700, 5000, 1100} {
		out = append(out, round{
			lost: "n1", converged: i != 2, total: time.Duration(ms) * time.Millisecond,
			phases: map[string]time.Duration{figures.PhaseDetect: time.Duration(ms/2) * time.Millisecond, "verify": 20 * time.Millisecond},
		})
	}
	return out
}

func TestARunThatDidNotConvergeIsReported(t *testing.T) {
	t.Parallel()
	r := summarize(rounds(), options{rows: 10_000, nodes: 3})
	if r.Runs != 4 || r.Converged || r.ConvergedRuns != 3 || r.P50 != 900 || r.P99 != 1100 || failed(r) == nil {
		t.Errorf("%+v, %v", r, failed(r))
	}
	if diff := cmp.Diff(figures.Spread{P50: 450, P99: 550}, r.Phases[figures.PhaseDetect]); diff != "" {
		t.Error(diff)
	}
}

func TestFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	o := options{rows: 10_000, nodes: 3, out: filepath.Join(dir, "out", "heal.json"), svg: filepath.Join(dir, "out", "heal.svg")}
	all := rounds()
	if err := write(summarize(append(all[:2:2], all[3]), o), o); err != nil {
		t.Fatal(err)
	}
	var doc struct {
		Runs      int                           `json:"runs"`
		P50       float64                       `json:"p50_ms"`
		P99       float64                       `json:"p99_ms"`
		Converged bool                          `json:"converged"`
		Phases    map[string]map[string]float64 `json:"phases"`
	}
	read := func(path string) []byte {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	if err := json.Unmarshal(read(o.out), &figures.File[any]{Results: &doc}); err != nil {
		t.Fatal(err)
	}
	if doc.Runs != 3 || doc.P50 != 900 || doc.P99 != 1100 || !doc.Converged || len(doc.Phases) != len(figures.Phases()) {
		t.Errorf("%+v", doc)
	}
	x := xml.NewDecoder(strings.NewReader(string(read(o.svg))))
	for {
		if _, err := x.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

func TestBadFlagsAreNamed(t *testing.T) {
	t.Parallel()
	for flag, args := range map[string][]string{
		"-runs 0":  {"-runs", "0"},
		"-rows 1":  {"-rows", "1"},
		"-nodes 2": {"-nodes", "2"},
		"-program": {"-program", filepath.Join(t.TempDir(), "none")},
	} {
		if _, err := parse(args); err == nil || !strings.HasPrefix(err.Error(), flag) {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// A run between regions must not replace the results of one on a local network.
func TestEachSettingHasItsOwnFiles(t *testing.T) {
	t.Parallel()
	for want, o := range map[string]options{
		"out/heal.json":                {touched: 1},
		"out/heal-80ms.json":           {touched: 1, rtt: 80 * time.Millisecond},
		"out/heal-0.5ms.json":          {touched: 1, rtt: 500 * time.Microsecond},
		"out/heal-80ms-200tables.json": {touched: 200, rtt: 80 * time.Millisecond},
	} {
		if got := o.file("out/heal.json"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
