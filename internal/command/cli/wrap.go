package cli

import (
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/charmbracelet/x/ansi"
	"github.com/charmbracelet/x/term"

	"healer/internal/command/escape"
)

// Patterns for the pieces of text that must stay on one line, so that they can be pasted.
const (
	// quoted is an SQL literal, a quoted name or a shell argument. The apostrophe in "n1's" does not begin one.
	quoted = `(?:\B'[^']*'|\bE'[^']*'|"[^"]*")`
	// word ends at the first blank outside quotes.
	word = `(?:` + quoted + `|\S)+`
	// shellCommand has up to four words after the program's name, and then flags with at most one value each.
	shellCommand = `[("\x60]?(?:healer|systemctl)(?: \w[\w.-]*){1,4}(?: --?\w[\w-]*(?: (?:` + quoted + `|[^\s-])(?:` + quoted + `|\S)*)?)*\S*`
	sqlComment   = `-- .*`
	sqlKeyword   = `\b(?:ALTER|CREATE|DELETE|DROP|GRANT|INSERT|REFRESH|REINDEX|REVOKE|SELECT|SET|UPDATE) `
	sqlStatement = sqlKeyword + `(?:` + quoted + `|[^;])*;?`
)

// terminalWidth returns the number of columns of w, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	f, ok := escape.Raw(w).(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(f.Fd())
	if err != nil {
		return 0
	}
	return width
}

// wrap breaks text into lines of at most width columns; with a width of 0 it leaves the text alone. Continuation lines
// are indented. A shell command or a quoted string is never broken: if it is too long for a line, the terminal folds it,
// and it is still copied as one line.
func wrap(text string, width int) (lines []string) {
	if width == 0 {
		return []string{text}
	}
	// In SQL of several lines, such as a function's body, the line breaks may be part of a literal.
	script := regexp.MustCompile(sqlKeyword).MatchString(text)
	for i, line := range strings.Split(text, "\n") {
		if ansi.StringWidth(line) <= width || script && i > 0 {
			lines = append(lines, line)
			continue
		}
		lines = append(lines, wrapLine(line, width)...)
	}
	return lines
}

func wrapLine(text string, width int) (lines []string) {
	body := strings.TrimLeft(text, " ")
	margin := text[:len(text)-len(body)]
	line, indent := margin, margin+"  "
	for i, piece := range unbreakable(body, width-len(indent)) {
		switch {
		case i == 0:
			line += piece
		case ansi.StringWidth(line+" "+piece) <= width || i == 1 && line == margin+"-":
			line += " " + piece
		default:
			lines, line = append(lines, line), indent+piece
		}
	}
	return append(lines, line)
}

// unbreakable splits text at the blanks where a line may end. An SQL statement is one piece if it fits into room columns.
// A longer one is split between its words, which does not change its meaning.
func unbreakable(text string, room int) (pieces []string) {
	const small = shellCommand + `|` + sqlComment + `|` + word
	for _, piece := range regexp.MustCompile(sqlStatement+`|`+small).FindAllString(text, -1) {
		if ansi.StringWidth(piece) <= room {
			pieces = append(pieces, piece)
			continue
		}
		pieces = append(pieces, regexp.MustCompile(small).FindAllString(piece, -1)...)
	}
	return pieces
}
