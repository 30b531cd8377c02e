package sidebyside

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"healer/internal/command/escape"
)

const (
	// Flag is the name of the flag of all commands that show values.
	Flag = "show-values"
	// Usage is the help text of that flag.
	Usage = "show the columns that differ, with each node's value"

	// shownBytes is how much of a value is shown, of which contextBytes come before the first difference.
	shownBytes, contextBytes = 100, 20
)

// Comparison has the columns in which rows differ. If a node lacks its row, these are all but the key.
type Comparison struct {
	Table      string   `json:"table"`
	KeyColumns []string `json:"key_columns"`
	Rows       []Row    `json:"rows"`
	Columns    []Column `json:"columns"`
	// Problem is why there are no columns, if a row could not be read.
	Problem string `json:"problem,omitempty"`
}

// Column has a value for each of the Rows: nil for NULL, and for a row that is missing.
type Column struct {
	Name   string    `json:"name"`
	Values []*string `json:"values"`
	// Shortened is set if a part of a value is replaced by three dots.
	Shortened bool `json:"shortened,omitempty"`
}

func compare(q Request, rows []found) Comparison {
	c := Comparison{Table: q.Table.String(), KeyColumns: q.KeyColumns, Rows: slices.Clone(q.Rows), Columns: []Column{}}
	if at := slices.IndexFunc(rows, func(f found) bool { return f.err != nil }); at >= 0 {
		c.Problem = rows[at].err.Error()
		return c
	}
	for i, f := range rows {
		c.Rows[i].Missing = f.values == nil
	}
	for _, name := range rows[0].columns {
		if q.Columns != nil && !slices.Contains(q.Columns, name) || slices.ContainsFunc(rows, func(f found) bool { return !slices.Contains(f.columns, name) }) {
			continue
		}
		if differ(rows, name, slices.Contains(q.KeyColumns, name)) {
			c.Columns = append(c.Columns, columnOf(rows, name))
		}
	}
	return c
}

// differ reports whether a column tells the rows apart. The key of a missing row is known already.
func differ(rows []found, name string, inKey bool) bool {
	return !inKey && slices.ContainsFunc(rows, func(f found) bool {
		a, b := rows[0].values[name], f.values[name]
		return (rows[0].values == nil) != (f.values == nil) || (a == nil) != (b == nil) || !bytes.Equal(a, b)
	})
}

func columnOf(rows []found, name string) Column {
	var texts [][]byte
	for _, f := range rows {
		if v := f.values[name]; v != nil {
			texts = append(texts, v)
		}
	}
	c, from := Column{Name: name, Values: make([]*string, len(rows))}, 0
	c.Shortened = slices.ContainsFunc(texts, func(v []byte) bool { return len(v) > shownBytes })
	if c.Shortened {
		from = max(0, firstDifference(texts)-contextBytes)
	}
	for i, f := range rows {
		if v := f.values[name]; v != nil {
			c.Values[i] = new(excerpt(v, from))
		}
	}
	return c
}

// firstDifference is the length of what all texts begin with; 0 if they are equal.
func firstDifference(texts [][]byte) int {
	a, b := slices.MinFunc(texts, bytes.Compare), slices.MaxFunc(texts, bytes.Compare)
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	if n == len(b) {
		return 0
	}
	return n
}

// excerpt is shownBytes of a value at most, in whole characters.
func excerpt(v []byte, from int) string {
	start := func(i int) int {
		for i > 0 && i < len(v) && !utf8.RuneStart(v[i]) {
			i--
		}
		return i
	}
	from = start(from)
	to := start(min(len(v), from+shownBytes))
	text := string(v[from:max(from, to)])
	if from > 0 {
		text = "..." + text
	}
	if to < len(v) {
		text += "..."
	}
	return text
}

// Lines describe the comparison: a heading, and then one line for each column and node. Values are in quotes, so that
// blanks show, and the text NULL is not taken for NULL.
func (c Comparison) Lines() []string {
	lines, width := []string{c.heading()}, 0
	for _, column := range c.Columns {
		width = max(width, utf8.RuneCountInString(column.Name))
	}
	for _, column := range c.Columns {
		name := column.Name
		for i, v := range column.Values {
			text := "NULL"
			switch {
			case c.Rows[i].Missing:
				text = "no row"
			case v != nil:
				text = "'" + strings.ReplaceAll(*v, "'", "''") + "'"
			}
			lines, name = append(lines, fmt.Sprintf("  %-*s  %s: %s", width, name, c.Rows[i].Node, text)), ""
		}
	}
	return lines
}

func (c Comparison) heading() string {
	key := func(r Row) string {
		return "(" + strings.Join(c.KeyColumns, ", ") + ")=(" + excerpt([]byte(strings.Join(r.Key, ", ")), 0) + ")"
	}
	rows := []string{key(c.Rows[0])}
	if slices.ContainsFunc(c.Rows, func(r Row) bool { return !slices.Equal(r.Key, c.Rows[0].Key) }) {
		rows = nil
		for _, r := range c.Rows {
			rows = append(rows, key(r)+" of "+r.Node)
		}
	}
	heading := c.Table + " " + strings.Join(rows, " and ") + ":"
	switch {
	case c.Problem != "":
		return heading + " " + c.Problem
	case len(c.Columns) == 0:
		return heading + " no column outside the key differs now"
	}
	return heading
}

// Write writes each comparison after an empty line. A line end within a value must not look like the next value.
func Write(w io.Writer, all []Comparison) {
	oneLine := strings.NewReplacer("\n", `\n`, "\t", `\t`)
	for _, c := range all {
		fmt.Fprintln(w)
		for _, line := range c.Lines() {
			fmt.Fprintln(escape.All(w), oneLine.Replace(line))
		}
	}
}
