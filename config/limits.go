package config

import (
	"fmt"
	"io"
	"os"

	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"
)

// The limits of a file, far above that of a hundred nodes. The parser's time and memory grow with the
// square of the nesting.
const (
	maxFileBytes = 256 << 10
	maxNesting   = 32
)

// readFile reads a byte more than a file may have, and so also ends on one that does not.
func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it was only read
	return io.ReadAll(io.LimitReader(f, maxFileBytes+1))
}

func tooLarge(name string) error {
	return &Error{Problems: []Problem{{
		File: name, Message: fmt.Sprintf("is larger than %d KiB", maxFileBytes>>10),
		Remedy: "check that --config names Healer's configuration file, which has only a few lines for each node",
	}}}
}

// tokens splits the text, unless it is nested too deeply. A level is an open bracket, or an entry that
// begins further right than the one before.
func (r *reader) tokens(src []byte) (token.Tokens, bool) {
	all := lexer.Tokenize(string(src))
	var columns []int
	brackets := 0
	for _, tk := range all {
		switch tk.Type { //nolint:exhaustive // the others do not nest
		case token.SequenceStartType, token.MappingStartType:
			brackets++
		case token.SequenceEndType, token.MappingEndType:
			brackets = max(brackets-1, 0)
		case token.SequenceEntryType, token.MappingKeyType, token.MappingValueType:
			if brackets == 0 {
				columns = enter(columns, tk)
			}
		}
		if brackets+len(columns) > maxNesting {
			r.add(Problem{
				Line: tk.Position.Line, Message: fmt.Sprintf("is nested more than %d levels deep", maxNesting),
				Remedy: "close the brackets, or correct the indentation: no key lies deeper than four levels",
			})
			return nil, false
		}
	}
	return all, true
}

// enter returns the columns of the entries that are open after tk.
func enter(columns []int, tk *token.Token) []int {
	column := tk.Position.Column
	if tk.Type == token.MappingValueType && tk.Prev != nil {
		column = tk.Prev.Position.Column // the entry begins at its key
	}
	for len(columns) > 0 && columns[len(columns)-1] >= column {
		columns = columns[:len(columns)-1]
	}
	return append(columns, column)
}
