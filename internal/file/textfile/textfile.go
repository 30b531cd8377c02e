// Package textfile reads text files as editors save them, with byte-order marks and line ends of
// other systems. It imports only the standard library.
package textfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
)

// EncodingError is the error for text in an unsupported encoding.
type EncodingError struct {
	// Path is the file's name, if it is known.
	Path, Encoding string
}

// Error implements error. It has the remedy, and shows nothing of the content.
func (e *EncodingError) Error() string {
	return strings.TrimSpace(e.Path + " " + e.Problem() + ": " + e.Remedy())
}

// Problem is what is wrong with the file.
func (e *EncodingError) Problem() string { return "is saved as " + e.Encoding + " and not as UTF-8" }

// Remedy is what to do about it.
func (e *EncodingError) Remedy() string {
	return fmt.Sprintf("save it as UTF-8 in the editor, or convert it: iconv -f %s -t UTF-8 %s >new", e.Encoding, cmp.Or(e.Path, "FILE"))
}

// Read reads a file of text. An error names the file.
func Read(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return DecodeFile(path, raw)
}

// DecodeFile is Decode for the content of a file, which an error names.
func DecodeFile(path string, raw []byte) ([]byte, error) {
	text, err := Decode(raw)
	if wrong, ok := errors.AsType[*EncodingError](err); ok {
		wrong.Path = path
	}
	return text, err
}

// Decode returns a file's text without a byte-order mark, and with line ends as on Unix. UTF-16 and
// UTF-32, with or without a mark, are an *EncodingError. Single-byte encodings cannot be
// distinguished from UTF-8 with certainty, and are not changed.
func Decode(raw []byte) ([]byte, error) {
	if enc := wide(raw); enc != "" {
		return nil, &EncodingError{Encoding: enc}
	}
	text := bytes.TrimPrefix(raw, []byte("\xef\xbb\xbf"))
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), nil
}

// looked is how much of a file without a mark is checked.
const looked = 4096

// wide returns the encoding of text with two or four bytes a character; empty for any other.
func wide(raw []byte) string {
	for _, mark := range []struct{ bytes, encoding string }{
		{"\xff\xfe\x00\x00", "UTF-32"}, {"\x00\x00\xfe\xff", "UTF-32"}, {"\xff\xfe", "UTF-16"}, {"\xfe\xff", "UTF-16"},
	} {
		if bytes.HasPrefix(raw, []byte(mark.bytes)) {
			return mark.encoding
		}
	}
	// Without a mark, the keys and blanks of such a file are ASCII, so every second byte is zero,
	// before or after each character.
	raw = raw[:min(len(raw), looked)]
	var zeros [2]int
	for i, b := range raw {
		if b == 0 {
			zeros[i%2]++
		}
	}
	switch most, least := max(zeros[0], zeros[1]), min(zeros[0], zeros[1]); {
	case most == 0 || 4*most < len(raw) || least > most/8:
		return ""
	case zeros[0] > zeros[1]:
		return "UTF-16BE"
	default:
		return "UTF-16LE"
	}
}
