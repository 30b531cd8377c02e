package report

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"healer/chaos/check"
	"healer/internal/text/plot"
)

// Rewrite replaces the tables of the results in the document. Runs with quorum commit, and those with deployments and event
// triggers, have tables of their own. Only the tables of the given runs are written; without any, those of the soak.
func Rewrite(document string, all []Result) error {
	rest := slices.Clone(all)
	for i, s := range sections() {
		own := slices.DeleteFunc(slices.Clone(rest), func(r Result) bool { return !s.takes(r) })
		rest = slices.DeleteFunc(rest, s.takes)
		if noRuns := len(all) == 0 && i == len(sections())-1; len(own) == 0 && !noRuns {
			continue
		}
		begin, end := s.marks()
		if err := between(document, begin, end, s.render(own)); err != nil {
			return err
		}
	}
	return nil
}

// between replaces the text between two lines of a file.
func between(path, begin, end, text string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	before, rest, begins := bytes.Cut(b, []byte(begin))
	_, after, ends := bytes.Cut(rest, []byte(end))
	if !begins || !ends {
		return fmt.Errorf("%s has no section between %s and %s", path, begin, end)
	}
	return os.WriteFile(path, fmt.Appendf(nil, "%s%s\n\n%s\n%s%s", before, begin, text, end, after), 0o600)
}

// Markdown renders the tables: what was run, what it found, and how fast it healed.
func Markdown(all []Result) string {
	runs := judged(all)
	var b strings.Builder
	t := total(runs)
	fmt.Fprintf(&b, "%d runs with %d transactions of clients: **%d violations**.", len(runs), t.Transactions, len(t.Violations))
	b.WriteString(persons(runs))
	if n := howMany(runs, func(r Result) bool { return r.Epoch > 0 }); n > 0 {
		fmt.Fprintf(&b, " In %d the servers were past their first 2^32 transaction ids.", n)
	}
	if n := len(runs) - len(near(runs)); n > 0 {
		fmt.Fprintf(&b, " In %d there was latency between all nodes; the losses below leave them out.", n)
	}
	if left := len(all) - len(runs); left > 0 {
		fmt.Fprintf(&b, " %d more runs could not be judged.", left)
	}
	if loads := measured(figures(runs, func(r Result) float64 { return r.Load })); len(loads) > 0 {
		fmt.Fprintf(&b, " The machine's load at their ends: %.1f (p50), %.1f (p90), %.1f (max).",
			plot.Percentile(loads, 50), plot.Percentile(loads, 90), plot.Percentile(loads, 100))
	}
	b.WriteString("\n\n" + clusters(runs) + "\n" + faults(runs) + "\n" + losses(runs))
	if len(t.Violations) > 0 {
		b.WriteString("\n" + broken(runs))
	}
	return b.String()
}

// persons says how often a decision was left to a person, and why.
func persons(runs []Result) string {
	needed, by := 0, map[string]int{}
	for _, r := range runs {
		needed += min(1, len(r.Asked()))
		for _, code := range r.Asked() {
			by[code]++
		}
	}
	parts := []string{fmt.Sprintf(" A person was needed in **%d** of them", needed)}
	for _, code := range slices.Sorted(maps.Keys(by)) {
		parts = append(parts, fmt.Sprintf("for `%s` in %d", code, by[code]))
	}
	return strings.Join(parts, ", ") + "."
}

// near returns the runs without latency between the nodes, whose times can be compared.
func near(runs []Result) []Result {
	return slices.DeleteFunc(slices.Clone(runs), func(r Result) bool { return r.RoundTripMS > 0 })
}

// mixed represents versions that differ, and sorts last.
const mixed = math.MaxInt

// clusters counts the runs by size and version.
func clusters(runs []Result) string {
	type shape struct {
		nodes, pg int
		engine    string
	}
	groups := groupBy(runs, func(r Result) shape {
		if len(r.Majors) > 0 {
			return shape{r.Nodes, mixed, r.Engine}
		}
		return shape{r.Nodes, r.PG, r.Engine}
	})
	keys := slices.SortedFunc(maps.Keys(groups), func(a, b shape) int { return cmp.Or(a.nodes-b.nodes, a.pg-b.pg, strings.Compare(a.engine, b.engine)) })
	var b strings.Builder
	b.WriteString("| nodes | PostgreSQL | runs | with violations |\n|---:|---:|---:|---:|\n")
	for _, k := range keys {
		pg := strconv.Itoa(k.pg)
		if k.pg == mixed {
			pg = "mixed"
		}
		fmt.Fprintf(&b, "| %d | %s | %d | %d |\n", k.nodes, with(pg, k.engine), len(groups[k]), howMany(groups[k], violated))
	}
	return b.String()
}

// faults counts each kind.
func faults(runs []Result) string {
	made := map[string]int{}
	for _, r := range runs {
		for _, k := range r.Faults {
			made[k]++
		}
	}
	var b strings.Builder
	b.WriteString("| fault | made | in runs | of these with violations |\n|---|---:|---:|---:|\n")
	for _, k := range slices.Sorted(maps.Keys(made)) {
		in := slices.DeleteFunc(slices.Clone(runs), func(r Result) bool { return !slices.Contains(r.Faults, k) })
		fmt.Fprintf(&b, "| %s | %d | %d | %d |\n", kindly(k), made[k], len(in), howMany(in, violated))
	}
	return b.String()
}

// lossesByFault returns the losses of nodes by the kind of fault.
func lossesByFault(runs []Result) map[string][]check.Healing {
	var all []check.Healing
	for _, r := range near(runs) {
		all = append(all, r.Healings...)
	}
	return groupBy(all, func(h check.Healing) string { return h.Fault })
}

// times returns how long those of the losses took that were detected, and those whose recovery was verified.
func times(losses []check.Healing) (detected, verified []float64) {
	detected = figures(losses, func(h check.Healing) float64 { return h.DetectedMS })
	verified = figures(losses, func(h check.Healing) float64 { return h.VerifiedMS })
	return measured(detected), measured(verified)
}

// losses renders the times by fault.
func losses(runs []Result) string {
	by := lossesByFault(runs)
	if len(by) == 0 {
		return "No node was lost.\n"
	}
	var b strings.Builder
	b.WriteString("Times in milliseconds, from the fault:\n\n" +
		"| fault that took a node away | losses | judged failed | verified | refused | `node.failed` p50 | p99 | `recovery.verified` p50 | p90 | p99 | max |\n" +
		"|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n")
	for _, k := range slices.Sorted(maps.Keys(by)) {
		detected, verified := times(by[k])
		refused := howMany(by[k], func(h check.Healing) bool { return h.Refused && h.VerifiedMS == 0 })
		fmt.Fprintf(&b, "| %s | %d | %d | %d | %d |", kindly(k), len(by[k]), len(detected), len(verified), refused)
		b.WriteString(percentiles(detected, 50, 99) + percentiles(verified, 50, 90, 99, 100) + "\n")
	}
	return b.String()
}

// percentiles renders a cell for each.
func percentiles(of []float64, each ...float64) (cells string) {
	if len(of) == 0 {
		return strings.Repeat(" |", len(each))
	}
	for _, p := range each {
		cells += fmt.Sprintf(" %.0f |", plot.Percentile(of, p))
	}
	return cells
}

// broken renders the runs with violations, each with only the first of them: one bug of
// Healer may show in thousands of rows.
func broken(runs []Result) string {
	var b strings.Builder
	b.WriteString("| seed | nodes | PostgreSQL | violations | the first |\n|---:|---:|---:|---|---|\n")
	for _, r := range runs {
		if len(r.Violations) > 0 {
			fmt.Fprintf(&b, "| %d | %d | %s | %s | %s |\n", r.Seed, r.Nodes, r.PostgreSQL(), counted(r.Violations), cell(r.Violations[0].Detail))
		}
	}
	return b.String()
}

// counted renders how many violations each checker found, in the order of the first ones.
func counted(all []check.Violation) string {
	groups := groupBy(all, func(v check.Violation) string { return v.Checker })
	var parts []string
	for _, v := range all {
		if of, first := groups[v.Checker]; first {
			parts = append(parts, fmt.Sprintf("%d %s", len(of), v.Checker))
			delete(groups, v.Checker)
		}
	}
	return strings.Join(parts, ", ")
}

// cell shortens a text for a table cell: one line, limited in length.
func cell(text string) string {
	const most = 240
	text = strings.NewReplacer("|", "\\|", "\n", " ").Replace(text)
	if len(text) > most {
		text = strings.ToValidUTF8(strings.TrimRight(text[:most], "\\"), "") + " ..."
	}
	return text
}

// SVG draws how long healing took, and the results of the losses.
func SVG(all []Result) []byte {
	runs := judged(all)
	var verified, detected []float64
	truth, right, healed := plot.Bar{Name: "lost"}, plot.Bar{Name: "judged failed"}, plot.Bar{Name: "recovery verified"}
	var groups []string
	add := func(group string, lost, failed, recovered int) {
		groups = append(groups, group)
		truth.Values = append(truth.Values, float64(lost))
		right.Values = append(right.Values, float64(failed))
		healed.Values = append(healed.Values, float64(recovered))
	}
	by := lossesByFault(runs)
	for _, k := range slices.Sorted(maps.Keys(by)) {
		d, v := times(by[k])
		add(kindly(k), len(by[k]), len(d), len(v))
		detected = append(detected, d...)
		verified = append(verified, v...)
	}
	add("nothing", 0, howMany(total(runs).Violations, func(v check.Violation) bool { return v.Checker == "verdicts" }), 0)
	return plot.Sheet(1,
		plot.Histogram{Title: fmt.Sprintf("From the loss of a node to recovery.verified, %d recoveries", len(verified)), X: plot.Axis{Label: "ms", Log: true}, Y: plot.Axis{Label: "recoveries"}, Values: verified},
		plot.Histogram{Title: fmt.Sprintf("From the loss of a node to node.failed, %d verdicts", len(detected)), X: plot.Axis{Label: "ms", Log: true}, Y: plot.Axis{Label: "verdicts"}, Values: detected},
		plot.Bars{Title: "Detection against truth: what took a node away, and what was judged", Y: plot.Axis{Label: "nodes"}, Groups: groups, Bars: []plot.Bar{truth, right, healed}},
	)
}
