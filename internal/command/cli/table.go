package cli

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	"charm.land/lipgloss/v2"
	"github.com/charmbracelet/colorprofile"

	"healer/internal/command/escape"
)

// tone is the meaning of a cell's colour.
type tone int

const (
	plain tone = iota
	faint
	good
	warn
	bad
	title
)

// styles has the style of each tone. It uses the terminal's own sixteen colours, which fit its
// background.
func styles() map[tone]lipgloss.Style {
	return map[tone]lipgloss.Style{
		plain: lipgloss.NewStyle(),
		faint: lipgloss.NewStyle().Faint(true),
		good:  lipgloss.NewStyle().Foreground(lipgloss.Green),
		warn:  lipgloss.NewStyle().Foreground(lipgloss.Yellow),
		bad:   lipgloss.NewStyle().Foreground(lipgloss.Red).Bold(true),
		title: lipgloss.NewStyle().Bold(true),
	}
}

// cell is a text with its tone.
type cell struct {
	text string
	tone tone
}

func words(texts ...string) []cell {
	cells := make([]cell, 0, len(texts))
	for _, t := range texts {
		cells = append(cells, cell{text: t})
	}
	return cells
}

// page collects the output; nothing is written before it is complete.
type page struct {
	b      strings.Builder
	styles map[tone]lipgloss.Style
}

func (p *page) paint(c cell) string { return p.styles[c.tone].Render(Clean(c.text)) }

// line writes cells on one line, separated by two blanks.
func (p *page) line(cells ...cell) {
	for i, c := range cells {
		if i > 0 {
			p.b.WriteString("  ")
		}
		p.b.WriteString(p.paint(c))
	}
	p.b.WriteByte('\n')
}

// table writes rows under a heading, in columns of the necessary width. Without rows it writes
// nothing.
func (p *page) table(head []string, rows [][]cell) {
	if len(rows) == 0 {
		return
	}
	heading := make([]cell, 0, len(head))
	for _, h := range head {
		heading = append(heading, cell{text: h, tone: faint})
	}
	p.b.WriteString("\n" + aligned(append([][]cell{heading}, rows...), p.paint))
}

// aligned returns rows in columns of the necessary width.
func aligned(rows [][]cell, paint func(cell) string) string {
	var widths []int
	for _, row := range rows {
		widths = append(widths, make([]int, max(0, len(row)-len(widths)))...)
		for i, c := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(c.text))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		gap := ""
		for i, c := range row {
			if c.text != "" {
				b.WriteString(gap + paint(c))
				gap = ""
			}
			gap += strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.text)+2)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// Table is rows without colours, usually beginning with a heading. The zero value is empty.
type Table struct{ rows [][]cell }

// Row adds a row; its cells are written as by fmt.Sprint.
func (t *Table) Row(cells ...any) {
	row := make([]cell, len(cells))
	for i, c := range cells {
		row[i].text = fmt.Sprint(c)
	}
	t.rows = append(t.rows, row)
}

// String returns the rows in columns, without control characters in the cells.
func (t *Table) String() string {
	return aligned(t.rows, func(c cell) string { return Clean(c.text) })
}

// write sends the page to w.
func (p *page) write(w io.Writer, environ []string) error {
	_, err := io.WriteString(Terminal(w, environ), p.b.String())
	return err
}

// Terminal returns w for text with colours. They are removed unless w is a terminal that has them
// and NO_COLOR is not set.
func Terminal(w io.Writer, environ []string) io.Writer {
	out := colorprofile.NewWriter(escape.Raw(w), environ)
	for _, e := range environ {
		// By convention any value counts, not only true.
		if v, found := strings.CutPrefix(e, "NO_COLOR="); found && v != "" {
			out.Profile = colorprofile.NoTTY
		}
	}
	return escape.ButColours(out)
}

// Clean replaces control characters by one character each, for text whose width counts, that is coloured, or in which a
// tab means something. All other text needs no care, because the commands' writers escape it.
func Clean(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\t': // PostgreSQL's driver indents by it
			return ' '
		case r != '\n' && unicode.IsControl(r):
			return '?'
		}
		return r
	}, s)
}
