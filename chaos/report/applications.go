package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/text/plot"
)

// section is a part of the document that some of the runs fill.
type section struct {
	name   string
	takes  func(Result) bool
	render func([]Result) string
}

// sections are in the order in which they get their runs.
func sections() []section {
	return []section{
		{"overlaps", func(r Result) bool { return strings.HasPrefix(r.Name, "overlap-") }, overlapRuns},
		{"roaming", func(r Result) bool { return strings.HasPrefix(r.Name, "roaming-") }, roamingRuns},
		{"wallets", func(r Result) bool { return strings.HasPrefix(r.Name, "wallets-") }, walletRuns},
		{"deploys", func(r Result) bool { return r.DDLTriggers && r.Writers == "" }, deployRuns},
		{"quorum", withQuorum, quorumRuns},
		{"chaos", func(Result) bool { return true }, Markdown},
	}
}

func (s section) marks() (begin, end string) {
	return "<!-- " + s.name + ": written by make chaos-docs -->", "<!-- " + s.name + ": end -->"
}

// byNodes renders a row for each size of cluster. It begins with the columns that all such tables have, and more adds the others.
func byNodes(all []Result, titles []string, more func([]Result) []int) string {
	groups := groupBy(all, func(r Result) int { return r.Nodes })
	titles = slices.Concat([]string{"nodes", "runs"}, titles, []string{"not judged", "with violations"})
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |\n%s|\n", strings.Join(titles, " | "), strings.Repeat("|---:", len(titles)))
	for _, nodes := range slices.Sorted(maps.Keys(groups)) {
		runs := groups[nodes]
		for _, cell := range slices.Concat([]int{nodes, len(runs)}, more(runs), []int{len(runs) - len(judged(runs)), howMany(runs, violated)}) {
			fmt.Fprintf(&b, "| %d ", cell)
		}
		b.WriteString("|\n")
	}
	return b.String()
}

func groupBy[T any, K comparable](all []T, key func(T) K) map[K][]T {
	groups := map[K][]T{}
	for _, x := range all {
		groups[key(x)] = append(groups[key(x)], x)
	}
	return groups
}

func howMany[T any](all []T, counts func(T) bool) int {
	return len(slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !counts(x) }))
}

// total adds up the figures of the runs.
func total(runs []Result) (t Result) {
	for _, r := range runs {
		t.Transactions += r.Transactions
		t.Acknowledged += r.Acknowledged
		t.Lost += r.Lost
		t.Unsent += r.Unsent
		t.Moves += r.Moves
		t.Handovers += r.Handovers
		t.Releases += r.Releases
		t.Retries += r.Retries
		t.LateWrites += r.LateWrites
		t.Violations = append(t.Violations, r.Violations...)
	}
	return t
}

// figures returns one of each item.
func figures[T any](all []T, figure func(T) float64) (out []float64) {
	for _, x := range all {
		out = append(out, figure(x))
	}
	return out
}

// measured leaves out the zeros, which stand for no measurement.
func measured(all []float64) []float64 {
	return slices.DeleteFunc(all, func(v float64) bool { return v <= 0 })
}

func violated(r Result) bool { return len(r.Violations) > 0 }

func withQuorum(r Result) bool { return r.Commit == "quorum" }

func needsPerson(r Result) bool { return len(r.NeedsPerson) > 0 }

func quorumRuns(all []Result) string {
	return byNodes(all, []string{"moves of the role", "writes acknowledged", "of these lost", "a person was needed"}, func(runs []Result) []int {
		t := total(runs)
		return []int{t.Moves, t.Acknowledged, t.Lost, howMany(runs, needsPerson)}
	})
}

func overlapRuns(all []Result) string {
	titles := []string{"with faults at once", "writes acknowledged", "of these lost", "longest time without a write, ms: median", "worst", "a person was needed"}
	return byNodes(all, titles, func(runs []Result) []int {
		t := total(runs)
		pauses := figures(runs, func(r Result) float64 { return float64(r.PauseMS) })
		overlapped := howMany(runs, func(r Result) bool { return r.AtOnce > 1 })
		return []int{overlapped, t.Acknowledged, t.Lost, int(plot.Percentile(pauses, 50)), int(slices.Max(pauses)), howMany(runs, needsPerson)}
	})
}

func deployRuns(all []Result) string {
	titles := []string{
		"with a quorum", "writes acknowledged", "releases", "retries", "late writes", "of these, by a fenced node",
		"no person was needed", "one was: for a planted duplicate", "for a fenced node's rows", "otherwise",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		var nobody, planted, fenced, otherwise int
		for _, r := range runs {
			switch {
			case slices.Equal(r.NeedsPerson, []string{"fenced_rows"}):
				fenced++
			case needsPerson(r):
				otherwise++
			case len(r.Decisions) > 0:
				planted++
			case !r.Failed():
				nobody++
			}
		}
		t := total(runs)
		return []int{howMany(runs, withQuorum), t.Acknowledged, t.Releases, t.Retries, t.LateWrites, t.Unsent, nobody, planted, fenced, otherwise}
	})
}

func roamingRuns(all []Result) string {
	titles := []string{
		"with a quorum", "writes acknowledged", "fewest in a run", "handovers", "moves of tenants",
		"healthy after the last fault, ms: median", "worst", "a person was needed",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		t := total(runs)
		times := figures(runs, func(r Result) float64 { return float64(r.HealthyMS) })
		fewest := slices.MinFunc(runs, func(a, b Result) int { return a.Acknowledged - b.Acknowledged }).Acknowledged
		median, worst := int(plot.Percentile(times, 50)), int(slices.Max(times))
		return []int{howMany(runs, withQuorum), t.Acknowledged, fewest, t.Handovers, t.Moves, median, worst, howMany(runs, needsPerson)}
	})
}

func walletRuns(all []Result) string {
	titles := []string{
		"with a lost slot", "with migrations", "writes acknowledged", "of these, never left a lost node",
		"right", "undecided rows",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		t := total(runs)
		slots := howMany(runs, func(r Result) bool { return slices.Contains(r.Faults, "slot_drop") })
		migrated := howMany(runs, func(r Result) bool { return slices.Contains(r.Faults, "deploy") })
		passed := slices.DeleteFunc(slices.Clone(runs), Result.Failed)
		undecided := howMany(passed, needsPerson)
		return []int{slots, migrated, t.Acknowledged, t.Unsent, len(passed) - undecided, undecided}
	})
}
