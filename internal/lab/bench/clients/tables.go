package main

import (
	"fmt"
	"slices"
	"strings"
)

func title(system string) string {
	return map[string]string{
		healer: "Healer", patroniLowest: "Patroni, lowest timeouts", patroniDefault: "Patroni, defaults",
		healerPooled: "defaults", healerPooledTuned: "shorter timeouts",
		healerPrimary: "Healer, `writers: primary`", healerQuorum: "Healer", patroniSync: "Patroni", physical: "physical standbys", healerShared: "Healer, `wal_writer_delay = 1ms`",
	}[system]
}

// table is one of docs/performance.md, between the marks of that name.
type table struct{ name, text string }

// tables returns those for which something was measured.
func tables(o options, all results) (out []table) {
	if rows := failoverRows(o, all.Failovers, false); rows != "" {
		out = append(out, table{"bench-clients", "| the primary | with | runs | no write for, s | times Healer's | increments lost that a survivor had | that none had |\n" +
			"|---|---|---:|---:|---:|---:|---:|\n" + rows})
	}
	if rows := failoverRows(o, all.Failovers, true); rows != "" {
		out = append(out, table{"bench-quorum", "| the primary | with | runs | no write for, s | times Healer's | commits acknowledged | of these lost |\n" +
			"|---|---|---:|---:|---:|---:|---:|\n" + rows})
	}
	if rows := poolerRows(o, all.Failovers); rows != "" {
		out = append(out, table{"bench-pgbouncer", "| the primary | PgBouncer has | runs | no write for, s | longest run, s | commits acknowledged | of these lost |\n" +
			"|---|---|---:|---:|---:|---:|---:|\n" + rows})
	}
	if len(all.Speeds) > 0 {
		out = append(out, table{"bench-commit", speedTable(all.Speeds)})
	}
	if len(all.Stalls) > 0 {
		out = append(out, table{"bench-stalls", stallsTable(all.Stalls)})
	}
	return out
}

func median[T any](all []T, of func(T) float64) float64 {
	values := make([]float64, len(all))
	for i, x := range all {
		values[i] = of(x)
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// failoverRows has a row for each case and system, with the median time and the sums of the rest.
func failoverRows(o options, all []result, synchronous bool) string {
	var b strings.Builder
	for _, c := range o.cases {
		own := 0.0
		for _, system := range o.systems {
			runs := runsOf(all, system, c)
			if len(runs) == 0 || pooled(system) || waits(system) != synchronous {
				continue
			}
			seconds, ratio := median(runs, func(r result) float64 { return r.Seconds }), ""
			if isHealer(system) {
				own = seconds
			} else if own > 0 {
				ratio = fmt.Sprintf("%.0f", seconds/own)
			}
			fmt.Fprintf(&b, "| %s | %s | %d | %.2f | %s | %s |\n", c.title, title(system), len(runs), seconds, ratio, losses(runs, synchronous))
		}
	}
	return b.String()
}

func runsOf(all []result, system string, c scenario) []result {
	return slices.DeleteFunc(slices.Clone(all), func(r result) bool { return r.System != system || r.Case != c.name })
}

func losses(runs []result, synchronous bool) string {
	var sum result
	for _, r := range runs {
		sum.Acknowledged, sum.Missing, sum.Lost, sum.Unsent = sum.Acknowledged+r.Acknowledged, sum.Missing+r.Missing, sum.Lost+r.Lost, sum.Unsent+r.Unsent
	}
	if synchronous {
		return fmt.Sprintf("%d | %d", sum.Acknowledged, sum.Missing)
	}
	return fmt.Sprintf("%d | %d", sum.Lost, sum.Unsent)
}

// speedTable has the medians, and in brackets how many times that of the physical standbys each is.
func speedTable(all []speed) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| disk | confirmed by | 1 client, ms | %d clients, ms | their commits a second | %d rows at once, ms |\n|---|---|---:|---:|---:|---:|\n", manyClients, largeRows)
	for _, disk := range disks() {
		base := medianSpeed(all, physical, disk)
		for _, system := range confirmers() {
			s := medianSpeed(all, system, disk)
			cell := func(format string, ms, physicalMS float64) string {
				if system == physical {
					return fmt.Sprintf(format, ms)
				}
				return fmt.Sprintf(format+" (%.2f)", ms, ms/physicalMS)
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %.0f | %s |\n", disk, title(system),
				cell("%.2f", s.One, base.One), cell("%.2f", s.Many, base.Many), manyClients*1000/s.Many, cell("%.0f", s.Large, base.Large))
		}
	}
	return b.String()
}

func medianSpeed(all []speed, system, disk string) speed {
	runs := slices.DeleteFunc(slices.Clone(all), func(s speed) bool { return s.System != system || s.Disk != disk })
	return speed{
		One:   median(runs, func(s speed) float64 { return s.One }),
		Many:  median(runs, func(s speed) float64 { return s.Many }),
		Large: median(runs, func(s speed) float64 { return s.Large }),
	}
}
