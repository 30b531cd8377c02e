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
		{"quorum", func(r Result) bool { return r.Commit == "quorum" }, quorumRuns},
		{"chaos", func(Result) bool { return true }, Markdown},
	}
}

func (s section) marks() (begin, end string) {
	return "<!-- " + s.name + ": written by make chaos-docs -->", "<!-- " + s.name + ": end -->"
}

// byNodes renders a row for each size of cluster. It begins with the columns that all such tables have, and more adds the others.
func byNodes(all []Result, titles []string, more func([]Result) []int) string {
	groups := map[int][]Result{}
	for _, r := range all {
		groups[r.Nodes] = append(groups[r.Nodes], r)
	}
	titles = slices.Concat([]string{"nodes", "runs"}, titles, []string{"not judged", "with violations"})
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |\n%s|\n", strings.Join(titles, " | "), strings.Repeat("|---:", len(titles)))
	for _, nodes := range slices.Sorted(maps.Keys(groups)) {
		runs := groups[nodes]
		violated := howMany(runs, func(r Result) bool { return len(r.Violations) > 0 })
		for _, cell := range slices.Concat([]int{nodes, len(runs)}, more(runs), []int{len(runs) - len(judged(runs)), violated}) {
			fmt.Fprintf(&b, "| %d ", cell)
		}
		b.WriteString("|\n")
	}
	return b.String()
}

func howMany(all []Result, counts func(Result) bool) int {
	return len(slices.DeleteFunc(slices.Clone(all), func(r Result) bool { return !counts(r) }))
}

func needsPerson(r Result) bool { return len(r.NeedsPerson) > 0 }

func quorumRuns(all []Result) string {
	return byNodes(all, []string{"moves of the role", "writes acknowledged", "of these lost", "a person was needed"}, func(runs []Result) []int {
		var moves, acknowledged, lost int
		for _, r := range runs {
			moves, acknowledged, lost = moves+r.Moves, acknowledged+r.Acknowledged, lost+r.Lost
		}
		return []int{moves, acknowledged, lost, howMany(runs, needsPerson)}
	})
}

func overlapRuns(all []Result) string {
	titles := []string{"with faults at once", "writes acknowledged", "of these lost", "longest time without a write, ms: median", "worst", "a person was needed"}
	return byNodes(all, titles, func(runs []Result) []int {
		var acknowledged, lost int
		var pauses []float64
		for _, r := range runs {
			acknowledged, lost, pauses = acknowledged+r.Acknowledged, lost+r.Lost, append(pauses, float64(r.PauseMS))
		}
		overlapped := howMany(runs, func(r Result) bool { return r.AtOnce > 1 })
		return []int{overlapped, acknowledged, lost, int(plot.Percentile(pauses, 50)), int(slices.Max(pauses)), howMany(runs, needsPerson)}
	})
}

func deployRuns(all []Result) string {
	titles := []string{
		"with a quorum", "writes acknowledged", "releases", "retries", "late writes", "of these, by a fenced node",
		"no person was needed", "one was: for a planted duplicate", "for a fenced node's rows", "otherwise",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		var acknowledged, releases, retries, late, unsent, nobody, planted, fenced, otherwise int
		for _, r := range runs {
			acknowledged += r.Acknowledged
			releases += r.Releases
			retries += r.Retries
			late += r.LateWrites
			unsent += r.Unsent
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
		quorum := howMany(runs, func(r Result) bool { return r.Commit == "quorum" })
		return []int{quorum, acknowledged, releases, retries, late, unsent, nobody, planted, fenced, otherwise}
	})
}

func roamingRuns(all []Result) string {
	titles := []string{
		"with a quorum", "writes acknowledged", "fewest in a run", "handovers", "moves of tenants",
		"healthy after the last fault, ms: median", "worst", "a person was needed",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		var acknowledged, handovers, moves int
		var times []float64
		fewest := runs[0].Acknowledged
		for _, r := range runs {
			acknowledged += r.Acknowledged
			fewest = min(fewest, r.Acknowledged)
			handovers += r.Handovers
			moves += r.Moves
			times = append(times, float64(r.HealthyMS))
		}
		quorum := howMany(runs, func(r Result) bool { return r.Commit == "quorum" })
		median, worst := int(plot.Percentile(times, 50)), int(slices.Max(times))
		return []int{quorum, acknowledged, fewest, handovers, moves, median, worst, howMany(runs, needsPerson)}
	})
}

func walletRuns(all []Result) string {
	titles := []string{
		"with a lost slot", "with migrations", "writes acknowledged", "of these, never left a lost node",
		"right", "undecided rows",
	}
	return byNodes(all, titles, func(runs []Result) []int {
		var acknowledged, unsent int
		for _, r := range runs {
			acknowledged += r.Acknowledged
			unsent += r.Unsent
		}
		slots := howMany(runs, func(r Result) bool { return slices.Contains(r.Faults, "slot_drop") })
		migrated := howMany(runs, func(r Result) bool { return slices.Contains(r.Faults, "deploy") })
		passed := slices.DeleteFunc(slices.Clone(runs), Result.Failed)
		undecided := howMany(passed, needsPerson)
		return []int{slots, migrated, acknowledged, unsent, len(passed) - undecided, undecided}
	})
}
