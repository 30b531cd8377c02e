package config

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/goccy/go-yaml/token"
)

// unknown reports a key that is none of the fields, and returns the one that was
// probably meant; empty when there is none.
func (v value) unknown(name string, tk *token.Token, fields []field) (near string) {
	if v.r.reportInvisible(tk, v.path) {
		near, _ = unknownRemedy(strings.TrimFunc(name, invisible), fields)
		return near
	}
	near, remedy := unknownRemedy(name, fields)
	if near == "" && hideKey(name) != name {
		v.r.report(tk, v.path, "this is not a key, and is not shown because it may be a secret", remedy)
		return ""
	}
	// A misspelt key of this file is no secret.
	v.r.report(tk, join(v.path, name), fmt.Sprintf("the key %q is unknown", name), remedy)
	if p := &v.r.problems[len(v.r.problems)-1]; near != "" {
		p.Source = cmp.Or(withKey(v.r.lines[max(p.Line, 1)-1], name), p.Source)
	}
	return near
}

// withKey returns a line with everything but its key hidden; empty when the line does
// not begin with the key.
func withKey(line, name string) string {
	before, behind, ok := strings.Cut(line, name)
	if !ok || strings.Trim(before, "- \t") != "" || !strings.HasPrefix(behind, ":") {
		return ""
	}
	return strings.ReplaceAll(before+name+":"+stars(behind[1:]), "\t", " ")
}

// invisible reports whether a character cannot be seen, or looks like a space and is
// none to YAML. Text that was copied from a web page or a chat has such characters.
func invisible(r rune) bool {
	return r != ' ' && unicode.Is(unicode.Zs, r) || unicode.Is(unicode.Cf, r)
}

// reportInvisible adds a problem if the token's line has an invisible character outside
// of quotes and comments, and returns whether it has.
func (r *reader) reportInvisible(tk *token.Token, field string) bool {
	if tk == nil || tk.Position == nil || tk.Position.Line < 1 || tk.Position.Line > len(r.lines) {
		return false
	}
	line := r.lines[tk.Position.Line-1]
	if end := strings.IndexAny(line, `"'#`); end >= 0 {
		line = line[:end]
	}
	at := strings.IndexFunc(line, invisible)
	if at < 0 {
		return false
	}
	odd := []rune(line[at:])[0]
	place := *tk
	place.Position = &token.Position{Line: tk.Position.Line, Column: len([]rune(line[:at])) + 1}
	r.report(&place, field, fmt.Sprintf("has an invisible character, U+%04X, which often comes with text copied from a web page or a chat", odd),
		"delete it, and type a space where one belongs")
	return true
}
