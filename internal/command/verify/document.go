package verify

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"healer/internal/command/cli"
	"healer/internal/command/sidebyside"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/topology"
)

// document is a report with additional information for readers.
type document struct {
	rowsync.Report
	// DryRun is true if the differences show what a repair would write.
	DryRun bool `json:"dry_run"`
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
	// Broken are the constraints that rows violate, and Unchecked why others were not checked.
	Broken    []breach `json:"broken_constraints,omitempty"`
	Unchecked []string `json:"unchecked_constraints,omitempty"`
	// Values has the columns that differ, if they were asked for.
	Values []sidebyside.Comparison `json:"values,omitempty"`
	// Error is why the comparison was not completed.
	Error string `json:"error,omitempty"`
}

// The output formats.
const (
	asTable = "table"
	asJSON  = "json"
	asHTML  = "html"
)

func (d document) write(w io.Writer, output string) error {
	if output == asHTML {
		return d.html(w)
	}
	return cli.Show(w, output, d, d.table)
}

// Verdict is the result in a sentence.
func (d document) Verdict() string { return d.verdictOnRows() + d.butLeftOut() + d.butConstraints() }

func (d document) verdictOnRows() string {
	switch d.Result {
	case rowsync.Equal:
		if d.Repaired > 0 {
			return "EQUAL after " + count(d.Repaired, "row was", "rows were") + " repaired"
		}
		return "EQUAL"
	case rowsync.Differ:
		return "DIFFERENT in " + d.atLeast() + count(d.Differing-d.Repaired, "row", "rows")
	}
	return "NOT FULLY COMPARED"
}

// atLeast is the prefix for a number of differences that may be too low.
func (d document) atLeast() string {
	for _, t := range d.Tables {
		if t.Unexplored > 0 || t.Problem != "" {
			return "at least "
		}
	}
	return ""
}

// Loud are the warnings, one a line.
func (d document) Loud() []string {
	var out []string
	if d.Error != "" {
		out = append(out, "BROKEN OFF: "+d.Error)
	}
	if d.Partial {
		var listed, more int64
		for _, t := range d.Tables {
			listed += t.Listed
			more += t.Unexplored
		}
		line := fmt.Sprintf("PARTIAL: %s of %s listed", number(listed), count(d.Differing+d.Unsettled, "difference is", "differences are"))
		if more > 0 {
			line += fmt.Sprintf("; %s not examined: there may be more differences (--max-differences)", count(more, "differing block was", "differing blocks were"))
		}
		out = append(out, line)
	}
	out = append(out, d.withoutEvidence()...)
	if d.Unsettled > 0 {
		out = append(out, "UNSETTLED: "+count(d.Unsettled, "row was", "rows were")+" written faster than it could be compared; run it again")
	}
	for _, t := range d.Tables {
		if t.Problem != "" {
			out = append(out, "NOT COMPARED: "+t.Table+": "+t.Problem)
		}
	}
	if len(d.Tables) == 0 && d.Error == "" {
		out = append(out, "NOT COMPARED: nothing is replicated between the nodes")
	}
	return append(out, d.aboutConstraints()...)
}

// withoutEvidence are the warnings about rows for which a repair has none.
func (d document) withoutEvidence() (out []string) {
	if !d.Repair && !d.DryRun {
		return nil
	}
	if d.Assumed > 0 {
		out = append(out, "ASSUMED: the repair of "+count(d.Assumed, "row rests", "rows rests")+" on an assumption, because no WAL shows what happened")
	}
	shared := sharedNumbers(d.Report)
	if shared > 0 {
		out = append(out, "SHARED SEQUENCE: different rows were given the same sequence value, and --prefer does not replace them; "+conflict.Renumber)
	}
	if d.Undecided > shared {
		out = append(out, "UNDECIDED: nothing shows which version is right of "+count(d.Undecided, "row", "rows")+
			"; to take those of one node, run this again with --prefer NODE --dry-run, then without --dry-run")
	}
	return out
}

// sharedNumbers counts the listed differences that are different rows with one number of a sequence.
func sharedNumbers(r rowsync.Report) (n int64) {
	for _, x := range r.Differences {
		if x.Reason == conflict.SharedSequence {
			n++
		}
	}
	return n
}

// Speed describes the speed of the comparison.
func (d document) Speed() string {
	s := count(d.Rows, "row", "rows") + " in " + strconv.FormatFloat(d.Seconds, 'f', 1, 64) + " s"
	if d.Seconds > 0.5 {
		s += ", " + number(int64(float64(d.Rows)/d.Seconds)) + " rows/s"
	}
	return s
}

// KeyText is a row's key as name=value, or the row itself.
func (d document) KeyText(x rowsync.Difference) string {
	if x.Key == nil {
		return x.Row
	}
	var names []string
	for _, t := range d.Tables {
		if t.Table == x.Table {
			names = t.Key
		}
	}
	parts := make([]string, len(x.Key))
	for i, v := range x.Key {
		parts[i] = v
		if i < len(names) {
			parts[i] = names[i] + "=" + v
		}
	}
	return strings.Join(parts, ", ")
}

// On is the row on one node.
func (d document) On(x rowsync.Difference, node string) string {
	letters := map[string]string{}
	for _, v := range x.Versions {
		if _, ok := letters[v.Digest]; !ok && v.Copies > 0 {
			letters[v.Digest] = string(rune('A' + len(letters)%26))
		}
		if v.Node != node {
			continue
		}
		switch {
		case v.Copies == 0:
			return "missing"
		case x.Key == nil:
			return count(v.Copies, "copy", "copies")
		}
		text := letters[v.Digest]
		if v.Undated {
			return text + ", time unknown"
		}
		if v.Author != "" {
			text += " by " + v.Author
		}
		if v.At != nil {
			text += " " + v.At.Format("2006-01-02 15:04:05.000")
		}
		return text
	}
	return "-"
}

// Outcome is what was done, or would be done, about a difference.
func (d document) Outcome(x rowsync.Difference) string {
	to := strings.Join(x.Losers, ", ")
	deed := "row of " + x.Winner + " to " + to
	if x.Winner == "" {
		deed = "delete on " + to
	}
	if x.Reason.Assumed() {
		deed += " (assumed)"
	}
	switch {
	case x.Problem != "":
		return "not repaired: " + x.Problem
	case x.State == "unsettled":
		return "unsettled"
	case x.State == "repaired":
		return "repaired: " + deed
	case x.Reason.Undecided():
		return "differs, undecided: " + string(x.Reason)
	case len(x.Losers) == 0:
		return "no repair without a key"
	case d.DryRun:
		return "would write: " + deed
	}
	return x.State
}

// differences has a row for each, and a column for each node.
func (d document) differences() *cli.Table {
	var t cli.Table
	head := []any{"TABLE", "ROW"}
	for _, n := range d.Nodes {
		head = append(head, strings.ToUpper(n))
	}
	t.Row(head...)
	for _, x := range d.Differences {
		row := []any{clean(x.Table), clean(d.KeyText(x))}
		for _, n := range d.Nodes {
			row = append(row, clean(d.On(x, n)))
		}
		t.Row(append(row, clean(d.Outcome(x)))...)
	}
	return &t
}

func (d document) table(w io.Writer) {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s: %s\n", d.Cluster, strings.Join(d.Nodes, ", "), d.Speed())
	if len(d.Tables) > 0 {
		var tables cli.Table
		tables.Row("TABLE", "METHOD", "ROWS", "DIFFER", "REPAIRED", "UNSETTLED")
		for _, t := range d.Tables {
			tables.Row(clean(t.Table), t.Method, rowsText(t, d.Nodes), t.Differing, t.Repaired, t.Unsettled, clean(strings.Join(t.Notes, "; ")))
		}
		b.WriteString("\n" + tables.String())
	}
	if len(d.Differences) > 0 {
		b.WriteString("\n" + d.differences().String())
	}
	sidebyside.Write(&b, d.Values)
	b.WriteByte('\n')
	for _, n := range d.Notes {
		b.WriteString("note: " + clean(n) + "\n")
	}
	for _, l := range d.Loud() {
		b.WriteString(clean(l) + "\n")
	}
	b.WriteString(d.Verdict() + "\n")
	fmt.Fprint(w, trim(b.String()))
}

// rowsText is the number of rows, for each node if they differ.
func rowsText(t rowsync.Table, nodes []string) string {
	var parts []string
	same := true
	for _, n := range nodes {
		if r, ok := t.Rows[n]; ok {
			parts = append(parts, number(r))
			same = same && parts[0] == number(r)
		}
	}
	if same && len(parts) > 0 {
		return parts[0]
	}
	return strings.Join(parts, " / ")
}

func trim(s string) string {
	lines := strings.Split(s, "\n")
	for i, l := range lines {
		lines[i] = strings.TrimRight(l, " ")
	}
	return strings.Join(lines, "\n")
}

// clean removes control characters, so that text from tables cannot control the terminal.
func clean(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, s)
}

// number groups the digits of n by thousands.
func number(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func count(n int64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return number(n) + " " + many
}
