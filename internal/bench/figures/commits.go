package figures

import (
	"fmt"
	"slices"
	"strings"
)

// The ways in which a commit is confirmed, besides HealerQuorum.
const (
	Physical = "physical"
	// HealerShared leaves the flushes of the apply workers to the WAL writer, which makes one for many commits.
	HealerShared = "healer-quorum-shared"
)

// Confirmers returns them in the order of the table.
func Confirmers() []string { return []string{Physical, HealerQuorum, HealerShared} }

// The disks.
const (
	OwnDisk  = "this machine's"
	SlowDisk = "flush of 1 ms"
)

// Disks returns both.
func Disks() []string { return []string{OwnDisk, SlowDisk} }

// How many clients commit at once, and how many rows a large transaction has.
const (
	ManyClients = 16
	LargeRows   = 100_000
)

// Speed is one run of commits that wait for one of two other servers. The times are means, in milliseconds.
type Speed struct {
	System string  `json:"system"`
	Disk   string  `json:"disk"`
	One    float64 `json:"one_client_ms"`
	Many   float64 `json:"many_clients_ms"`
	Large  float64 `json:"large_ms"`
}

// SpeedTable has the medians, and in brackets how many times that of the physical standbys each is.
func (c Clients) SpeedTable() string {
	if len(c.Speeds) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "| disk | confirmed by | 1 client, ms | %d clients, ms | their commits a second | %d rows at once, ms |\n|---|---|---:|---:|---:|---:|\n", ManyClients, LargeRows)
	for _, disk := range Disks() {
		base := medianSpeed(c.Speeds, Physical, disk)
		for _, system := range Confirmers() {
			s := medianSpeed(c.Speeds, system, disk)
			cell := func(format string, ms, physicalMS float64) string {
				if system == Physical {
					return fmt.Sprintf(format, ms)
				}
				return fmt.Sprintf(format+" (%.2f)", ms, ms/physicalMS)
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %.0f | %s |\n", disk, title(system),
				cell("%.2f", s.One, base.One), cell("%.2f", s.Many, base.Many), ManyClients*1000/s.Many, cell("%.0f", s.Large, base.Large))
		}
	}
	return b.String()
}

func medianSpeed(all []Speed, system, disk string) Speed {
	runs := slices.DeleteFunc(slices.Clone(all), func(s Speed) bool { return s.System != system || s.Disk != disk })
	return Speed{
		One:   median(runs, func(s Speed) float64 { return s.One }),
		Many:  median(runs, func(s Speed) float64 { return s.Many }),
		Large: median(runs, func(s Speed) float64 { return s.Large }),
	}
}

// Stalls is one run on disks that flush in 1 ms. The rates are pgbench's transactions a second.
type Stalls struct {
	System string  `json:"system"`
	One    float64 `json:"one_client"`
	Many   float64 `json:"many_clients"`
	Update Job     `json:"update"`
	Index  Job     `json:"index"`
}

// Job has the time of a statement, and that of the longest commit of another client until all servers have applied it.
type Job struct {
	Seconds float64 `json:"seconds"`
	Stall   float64 `json:"stall_seconds"`
}

// StallsTable has the medians.
func (c Clients) StallsTable() string {
	if len(c.Stalls) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("| | physical standbys | `writers: primary` | ratio | `writers: all` | ratio to `primary` |\n")
	b.WriteString("|---|---:|---:|---:|---:|---:|\n")
	row := func(title string, decimals int, of func(Stalls) float64) {
		with := func(system string) float64 {
			return median(slices.DeleteFunc(slices.Clone(c.Stalls), func(s Stalls) bool { return s.System != system }), of)
		}
		cells := func(system, base string) string {
			if with(system) == 0 {
				return "not measured |"
			}
			return fmt.Sprintf("%.*f | %.2f", decimals, with(system), with(system)/with(base))
		}
		fmt.Fprintf(&b, "| %s | %.*f | %s | %s |\n",
			title, decimals, with(Physical), cells(HealerPrimary, Physical), cells(HealerQuorum, HealerPrimary))
	}
	row("pgbench with one client, transactions a second", 0, func(s Stalls) float64 { return s.One })
	row("pgbench with 16 clients", 0, func(s Stalls) float64 { return s.Many })
	row("a unique index that is built concurrently, s", 2, func(s Stalls) float64 { return s.Index.Seconds })
	row("longest commit beside that index, s", 2, func(s Stalls) float64 { return s.Index.Stall })
	row("an UPDATE of 500,000 rows, s", 2, func(s Stalls) float64 { return s.Update.Seconds })
	row("longest commit beside that UPDATE, s", 2, func(s Stalls) float64 { return s.Update.Stall })
	return b.String()
}
