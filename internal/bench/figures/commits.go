package figures

import (
	"fmt"
	"strings"
)

// Physical is a primary with two physical standbys.
const Physical = "physical"

// Confirmers returns the systems whose commits are timed, in the order of the table's columns.
func Confirmers() []string { return []string{Physical, HealerPrimary, HealerQuorum} }

// ManyClients is how many clients commit at once.
const ManyClients = 16

// Stalls has the figures of one of the Confirmers, on disks that flush in 1 ms.
type Stalls struct {
	System string    `json:"system"`
	One    Pgbench   `json:"one_client"`
	Many   []Pgbench `json:"many_clients"`
	Update Job       `json:"update"`
	Index  Job       `json:"index"`
}

// Pgbench is one run.
type Pgbench struct {
	Rate float64 `json:"transactions_a_second"`
	// WriterMS is the processor time of the writer's server and agent for each transaction.
	WriterMS float64 `json:"writer_ms"`
}

// Job has the time of a statement, and that of the longest commit of another client until all servers have applied it.
type Job struct {
	Seconds float64 `json:"seconds"`
	Stall   float64 `json:"stall_seconds"`
}

// StallsTable has the medians, and their ratios to those of the physical standbys.
func (c Clients) StallsTable() string {
	if len(c.Stalls) != len(Confirmers()) {
		return ""
	}
	var b strings.Builder
	b.WriteString("| | physical standbys | `writers: primary` | ratio | `writers: all` | ratio |\n")
	b.WriteString("|---|---:|---:|---:|---:|---:|\n")
	row := func(title string, decimals int, of func(Stalls) float64) {
		physical := of(c.Stalls[0])
		if physical == 0 {
			return
		}
		fmt.Fprintf(&b, "| %s | %.*f |", title, decimals, physical)
		for _, s := range c.Stalls[1:] {
			fmt.Fprintf(&b, " %.*f | %.2f |", decimals, of(s), of(s)/physical)
		}
		b.WriteString("\n")
	}
	row("pgbench with one client, transactions a second", 0, func(s Stalls) float64 { return s.One.Rate })
	row("pgbench with 16 clients", 0, func(s Stalls) float64 {
		return median(s.Many, func(run Pgbench) float64 { return run.Rate })
	})
	row("processor time for each of these on the writer's host, ms", 2, func(s Stalls) float64 {
		return median(s.Many, func(run Pgbench) float64 { return run.WriterMS })
	})
	row("a unique index that is built concurrently, s", 2, func(s Stalls) float64 { return s.Index.Seconds })
	row("longest commit beside that index, s", 2, func(s Stalls) float64 { return s.Index.Stall })
	row("an UPDATE of a quarter of the accounts, s", 2, func(s Stalls) float64 { return s.Update.Seconds })
	row("longest commit beside that UPDATE, s", 2, func(s Stalls) float64 { return s.Update.Stall })
	return b.String()
}
