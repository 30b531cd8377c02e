package ddl

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
)

// PostgreSQL prints some expressions differently after it has parsed its own output. So a node that received a definition from
// Healer or from a dump prints it differently than the origin. To compare two printed definitions, this file applies the parser's
// transformations to both. Each transformation preserves the meaning, so different definitions stay different. This is only used
// for comparing: the server's own text is what gets stored and run.

// samePrint reports whether two texts printed by a server represent the same definition.
func samePrint(a, b string) bool {
	if a == b {
		return true
	}
	x, okA := parsePrint(a)
	y, okB := parsePrint(b)
	return okA && okB && x.equal(y)
}

// sameSetting reports whether two values of a setting mean the same.
func sameSetting(s catalog.Setting, a, b string) bool {
	return a == b || s == catalog.DomainDefault && samePrint(a, b)
}

// term is a token, or an opening bracket with everything up to the closing one.
type term struct {
	text  string
	inner terms
}

type terms []term

func (ts terms) equal(other terms) bool {
	return slices.EqualFunc(ts, other, func(a, b term) bool { return a.text == b.text && a.inner.equal(b.inner) })
}

// at returns the text of term i; empty if i is out of range.
func (ts terms) at(i int) string {
	if i < 0 || i >= len(ts) {
		return ""
	}
	return ts[i].text
}

func (ts terms) has(texts ...string) bool {
	return slices.ContainsFunc(ts, func(t term) bool { return slices.Contains(texts, t.text) })
}

// token matches a constant, a name, an operator, the dollar quote that opens a function body, or else one character.
var token = regexp.MustCompile(`^(?s:'(?:[^']|'')*'|"(?:[^"]|"")*"|\$[a-z]*\$|\d[\w.]*|\w+|::|[-+*/<>=~!@#%^&|?` + "`" + `]+|.)`)

// nextToken returns the first token of a text. A function body is a single token, because the server stores it as written.
func nextToken(text string) string {
	t := token.FindString(text)
	if len(t) > 1 && t[0] == '$' {
		if source, _, closed := strings.Cut(text[len(t):], t); closed {
			return t + source + t
		}
		return text
	}
	return t
}

// parsePrint returns the terms of a text as the server would print them after parsing it. It fails unless the brackets match.
func parsePrint(text string) (_ terms, ok bool) {
	open := terms{{}}
	for {
		text = strings.TrimLeft(text, " \n\t")
		if text == "" {
			return open[0].inner.reparsed(), len(open) == 1
		}
		t := term{text: nextToken(text)}
		text = text[len(t.text):]
		switch t.text {
		case "(", "[":
			open = append(open, t)
			continue
		case ")", "]":
			last := open[len(open)-1]
			if pair := last.text + t.text; pair != "()" && pair != "[]" {
				return nil, false
			}
			t, open = term{last.text, last.inner.reparsed().flattened()}, open[:len(open)-1]
		}
		open[len(open)-1].inner = append(open[len(open)-1].inner, t)
	}
}

// flattened turns (a AND b) AND c into a AND b AND c, and likewise for OR. BETWEEN and row comparisons produce such nesting.
func (ts terms) flattened() terms {
	op := ts.at(1)
	other := map[string]string{"AND": "OR", "OR": "AND"}[op]
	if ts.at(0) != "(" || other == "" || !ts[0].inner.has(op) || ts[0].inner.has(other, "SELECT", "VALUES", ",") {
		return ts
	}
	return slices.Concat(ts[0].inner, ts[1:])
}

// reparsed normalises the casts among the terms within one pair of brackets.
func (ts terms) reparsed() (out terms) {
	for i := 0; i < len(ts); i++ {
		if ts[i].text != "::" {
			out = append(out, ts[i])
			continue
		}
		to := ts[i+1:].typeName()
		end := i + 1 + len(to)
		if pushed, ok := out.castInside(to); ok {
			out = pushed
		} else {
			// An unnamed output column that is a constant is named after its type. Ignore that alias.
			if isConstant(out.at(len(out)-1)) && ts.at(end) == "AS" && len(to) > 0 && strings.Trim(ts.at(end+1), `"`) == to.columnName() {
				end += 2
			}
			out = append(append(out, ts[i]), to...)
		}
		i = end - 1
	}
	return out
}

func isConstant(text string) bool { return text == "NULL" || strings.HasPrefix(text, "'") }

// typeName returns the type name at the start of the terms. The server prints types in lower case and keywords in upper case.
func (ts terms) typeName() terms {
	for i, t := range ts {
		switch c := t.text[0]; {
		case c == '[' && len(t.inner) == 0:
			return ts[:i+1]
		case c != '"' && c != '_' && c != '.' && c != '(' && (c < 'a' || c > 'z'):
			return ts[:i]
		}
	}
	return ts
}

// columnName returns the name that the parser gives an output column that is a constant of this type.
func (ts terms) columnName() string {
	var words []string
	for _, t := range ts {
		if t.text == "." {
			words = nil
		} else if t.text != "(" && t.text != "[" {
			words = append(words, strings.Trim(t.text, `"`))
		}
	}
	name := strings.Join(words, " ")
	return cmp.Or(map[string]string{
		"smallint": "int2", "integer": "int4", "bigint": "int8", "real": "float4", "double precision": "float8", "boolean": "bool",
		"character": "bpchar", "character varying": "varchar", "bit varying": "varbit", "time without time zone": "time",
		"time with time zone": "timetz", "timestamp without time zone": "timestamp", "timestamp with time zone": "timestamptz",
	}[name], name)
}

// castInside moves the cast of a trailing ARRAY to its elements: (ARRAY[a, b])::text[] becomes ARRAY[(a)::text, (b)::text]. The
// parser does this to IN lists on a varchar.
func (ts terms) castInside(to terms) (_ terms, ok bool) {
	n := len(ts)
	if len(to) < 2 || to.at(len(to)-1) != "[" {
		return nil, false
	}
	var array terms
	switch element := to[:len(to)-1]; {
	case ts.at(n-1) == "(" && ts[n-1].inner.isArray():
		array, ok = ts[n-1].inner.castElements(element, true)
		n--
	case n >= 2 && ts[n-2:].isArray(): // the expressions of statistics are printed without the parentheses
		array, ok = ts[n-2:].castElements(element, false)
		n -= 2
	}
	if !ok {
		return nil, false
	}
	return append(ts[:n], array...), true
}

func (ts terms) isArray() bool { return len(ts) == 2 && ts.at(0) == "ARRAY" && ts.at(1) == "[" }

// castElements casts each element of an ARRAY. It fails unless at least one element is provably a scalar: column references could
// be arrays themselves, and would then need a cast to the array type.
func (ts terms) castElements(to terms, enclose bool) (_ terms, ok bool) {
	var out terms
	for _, e := range ts[1].inner.elements() {
		switch {
		case e.isArray():
			inner, scalar := e.castElements(to, enclose)
			if !scalar {
				return nil, false
			}
			e, ok = inner, true
		case enclose:
			e, ok = slices.Concat(terms{{"(", e}, {text: "::"}}, to), ok || e.isScalar()
		case len(e) == 1 || e.isScalar():
			e, ok = slices.Concat(e, terms{{text: "::"}}, to), ok || e.isScalar()
		default:
			return nil, false
		}
		out = append(append(out, e...), term{text: ","})
	}
	if !ok {
		return nil, false
	}
	return terms{ts[0], {"[", out[:len(out)-1]}}, true
}

func (ts terms) elements() (all []terms) {
	for len(ts) > 0 {
		i := slices.IndexFunc(ts, func(t term) bool { return t.text == "," })
		if i < 0 {
			return append(all, ts)
		}
		all, ts = append(all, ts[:i]), ts[i+1:]
	}
	return all
}

// isScalar reports whether the terms are a number, or one term with a type that is no array.
func (ts terms) isScalar() bool {
	if len(ts) == 1 {
		return ts[0].text[0] >= '0' && ts[0].text[0] <= '9'
	}
	return ts.at(1) == "::" && len(ts[2:].typeName()) == len(ts)-2 && ts.at(len(ts)-1) != "["
}
