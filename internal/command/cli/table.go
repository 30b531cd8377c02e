package cli

import (
	"fmt"
	"io"
	"strings"
	"unicode"

	"charm.land/lipgloss/v2"
	"github.com/charmbracelet/colorprofile"
	"github.com/charmbracelet/x/ansi"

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
	// width is the number of columns that the output must fit into. With 0, as for a pipe, nothing is wrapped.
	width int
}

func (p *page) paint(c cell) string { return p.styles[c.tone].Render(Clean(c.text)) }

// line writes cells on one line, separated by two blanks. A cell that is wider than the page is wrapped.
func (p *page) line(cells ...cell) {
	for i, c := range cells {
		if i > 0 {
			p.b.WriteString("  ")
		}
		lines := wrap(Clean(c.text), p.width)
		for j, text := range lines {
			lines[j] = p.paint(cell{text, c.tone})
		}
		p.b.WriteString(strings.Join(lines, "\n"))
	}
	p.b.WriteByte('\n')
}

// table writes rows under a heading, in columns of the necessary width. The columns that do not fit on the page
// follow below each row, as "heading: text". Without rows it writes nothing.
func (p *page) table(head []string, rows [][]cell) {
	if len(rows) == 0 {
		return
	}
	heading := make([]cell, 0, len(head))
	for _, h := range head {
		heading = append(heading, cell{text: h, tone: faint})
	}
	rows = append([][]cell{heading}, rows...)
	for _, row := range rows {
		joinLines(row)
	}
	widths := p.fitting(columnWidths(rows))
	p.b.WriteByte('\n')
	for i, row := range rows {
		p.b.WriteString(alignedRow(row[:len(widths)], widths, p.paint))
		for j := len(widths); i > 0 && j < len(row); j++ {
			if row[j].text != "" {
				p.line(cell{"  " + strings.ToLower(head[j]) + ": " + row[j].text, row[j].tone})
			}
		}
	}
}

// joinLines puts each cell on one line, or the cells after it would leave their columns. The last keeps its lines,
// because it may be commands to copy.
func joinLines(row []cell) {
	oneLine := strings.NewReplacer("\n\t", " ", "\n", " ")
	for i := range len(row) - 1 {
		row[i].text = oneLine.Replace(row[i].text)
	}
}

// fitting returns the widths of the leading columns that fit on the page; at least one.
func (p *page) fitting(widths []int) []int {
	used := 0
	for i, w := range widths {
		if p.width > 0 && i > 0 && used+w > p.width {
			return widths[:i]
		}
		used += w + 2
	}
	return widths
}

// columnWidths returns the width of each column's widest cell.
func columnWidths(rows [][]cell) (widths []int) {
	for _, row := range rows {
		widths = append(widths, make([]int, max(0, len(row)-len(widths)))...)
		for i, c := range row {
			widths[i] = max(widths[i], ansi.StringWidth(Clean(c.text)))
		}
	}
	return widths
}

// alignedRow returns a row as a line with columns of the given widths, without trailing blanks.
func alignedRow(row []cell, widths []int, paint func(cell) string) string {
	line, gap := "", ""
	for i, c := range row {
		if c.text != "" {
			line, gap = line+gap+paint(c), ""
		}
		gap += strings.Repeat(" ", widths[i]-ansi.StringWidth(Clean(c.text))+2)
	}
	return line + "\n"
}

// Table is rows without colours, usually beginning with a heading. The zero value is empty.
type Table struct{ rows [][]cell }

// Row adds a row; its cells are written as by fmt.Sprint.
func (t *Table) Row(cells ...any) {
	row := make([]cell, len(cells))
	for i, c := range cells {
		row[i].text = fmt.Sprint(c)
	}
	joinLines(row)
	t.rows = append(t.rows, row)
}

// String returns the rows in columns, without control characters in the cells.
func (t *Table) String() string {
	var b strings.Builder
	widths := columnWidths(t.rows)
	for _, row := range t.rows {
		b.WriteString(alignedRow(row, widths, func(c cell) string { return Clean(c.text) }))
	}
	return b.String()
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
