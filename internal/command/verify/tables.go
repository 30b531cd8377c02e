package verify

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/topology"
)

// pattern is one item of --tables.
type pattern struct {
	text         string
	schema, name string
	// exact is true if the pattern names one table, which need not be replicated.
	exact bool
}

// parsePatterns reads a list separated by commas.
func parsePatterns(text string) ([]pattern, error) {
	words, err := split(text, ',')
	if err != nil {
		return nil, err
	}
	out := make([]pattern, len(words))
	for i, w := range words {
		out[i], err = parsePattern(w)
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// parsePattern reads SCHEMA.TABLE with the wildcards * and ?, except in parts with double quotes.
func parsePattern(text string) (pattern, error) {
	p := pattern{text: text, exact: strings.Contains(text, `"`) || !strings.ContainsAny(text, `*?[\`)}
	parts, err := split(text, '.')
	if err != nil {
		return p, err
	}
	if len(parts) != 2 || parts[0] == "" || parts[1] == "" {
		return p, fmt.Errorf("--tables %s: name tables as SCHEMA.TABLE, such as public.%s or public.*", text, strings.Trim(text, "."))
	}
	p.schema, p.name = unquote(parts[0]), unquote(parts[1])
	for _, part := range []string{p.schema, p.name} {
		if _, err := path.Match(part, ""); err != nil && !p.exact {
			return p, fmt.Errorf("--tables %s: %w", text, err)
		}
	}
	return p, nil
}

// split splits at separators outside double quotes, which stay.
func split(text string, at byte) ([]string, error) {
	var parts []string
	in, from := false, 0
	for i := range len(text) {
		switch {
		case text[i] == '"':
			in = !in
		case text[i] == at && !in:
			parts = append(parts, text[from:i])
			from = i + 1
		}
	}
	if in {
		return nil, fmt.Errorf("--tables %s: a quote is not closed", text)
	}
	return append(parts, text[from:]), nil
}

// unquote removes the quotes of an SQL identifier.
func unquote(s string) string {
	if len(s) < 2 || s[0] != '"' || s[len(s)-1] != '"' {
		return s
	}
	return strings.ReplaceAll(s[1:len(s)-1], `""`, `"`)
}

func (p pattern) matches(n topology.TableName) bool {
	if p.exact {
		return p.schema == n.Schema && p.name == n.Name
	}
	schema, _ := path.Match(p.schema, n.Schema)
	name, _ := path.Match(p.name, n.Name)
	return schema && name
}

// pick returns the replicated tables that match a pattern. exists reports whether a table exists
// that is not replicated: if it is named, it is compared completely.
func pick(all []rowsync.Spec, patterns []pattern, exists func(topology.TableName) (bool, error)) ([]rowsync.Spec, error) {
	if len(patterns) == 0 {
		return all, nil
	}
	var out []rowsync.Spec
	add := func(s rowsync.Spec) {
		if !slices.ContainsFunc(out, func(o rowsync.Spec) bool { return o.Name == s.Name }) {
			out = append(out, s)
		}
	}
	for _, p := range patterns {
		found := false
		for _, s := range all {
			if p.matches(s.Name) {
				add(s)
				found = true
			}
		}
		if found {
			continue
		}
		fault := codes.New("unknown_table").Remedy("without --tables, all replicated tables are compared").
			Errorf("no table %s is replicated between the nodes", p.text)
		if !p.exact {
			return nil, fault
		}
		name := topology.TableName{Schema: p.schema, Name: p.name}
		ok, err := exists(name)
		switch {
		case err != nil:
			return nil, err
		case !ok:
			fault.Err = fmt.Errorf("there is no table %s on the nodes: check the name given in --tables", p.text)
			return nil, fault
		}
		add(rowsync.Spec{Name: name})
	}
	return out, nil
}
