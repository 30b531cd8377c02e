package scenario

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// decoder sets Go values from a parsed file, and collects every problem with its line. It
// supports the kinds of values that scenarios use. (The YAML library's own decoder would
// make the program a quarter of a megabyte larger.)
type decoder struct{ errs []error }

func unmarshal(src []byte, into any) []error {
	f, err := parser.ParseBytes(src, 0)
	if err != nil {
		return []error{fmt.Errorf("this is not valid YAML: %w", err)}
	}
	if len(f.Docs) != 1 || f.Docs[0].Body == nil {
		return []error{fmt.Errorf("the file has %d documents: it must have one", len(f.Docs))}
	}
	var d decoder
	d.value(f.Docs[0].Body, reflect.ValueOf(into).Elem(), "")
	return d.errs
}

func (d *decoder) bad(n ast.Node, path, format string, args ...any) {
	line := 0
	if t := n.GetToken(); t != nil && t.Position != nil {
		line = t.Position.Line
	}
	d.errs = append(d.errs, fmt.Errorf("line %d: %s: %s", line, path, fmt.Sprintf(format, args...)))
}

// value sets v from a node.
func (d *decoder) value(n ast.Node, v reflect.Value, path string) {
	switch {
	case v.Type() == reflect.TypeFor[Majors]():
		d.majors(n, v, path)
	case v.Kind() == reflect.Struct:
		d.mapping(n, v, path)
	case v.Kind() == reflect.Slice:
		seq, ok := n.(*ast.SequenceNode)
		if !ok {
			d.bad(n, path, "%q: it must be a list", n)
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), len(seq.Values), len(seq.Values)))
		for i, x := range seq.Values {
			d.value(x, v.Index(i), fmt.Sprintf("%s[%d]", path, i))
		}
	default:
		d.scalar(n, v, path)
	}
}

// majors sets v from a version, a list of them, or the word for versions that are drawn.
func (d *decoder) majors(n ast.Node, v reflect.Value, path string) {
	words := []ast.Node{n}
	if list, ok := n.(*ast.SequenceNode); ok {
		words = list.Values
	} else if n.String() == mixed {
		v.Set(reflect.ValueOf(Majors{Mixed}))
		return
	}
	all := make(Majors, len(words))
	for i, word := range words {
		var err error
		all[i], err = strconv.Atoi(word.String())
		if err != nil {
			d.bad(word, path, "%q: %s", word, useMajors)
		}
	}
	v.Set(reflect.ValueOf(all))
}

func (d *decoder) mapping(n ast.Node, v reflect.Value, path string) {
	known := fields(v)
	var names []string
	for _, f := range known {
		names = append(names, f.name)
	}
	choices := strings.Join(slices.Sorted(slices.Values(names)), ", ")
	mapping, ok := n.(*ast.MappingNode)
	if !ok {
		d.bad(n, path, "%q: it must have fields: use one of %s", n, choices)
		return
	}
	for _, kv := range mapping.Values {
		name := kv.Key.String()
		at := strings.TrimPrefix(path+"."+name, ".")
		if i := slices.Index(names, name); i >= 0 { // the parser refuses duplicates
			d.value(kv.Value, known[i].Value, at)
		} else {
			d.bad(kv.Key, at, "unknown field %q: use one of %s", name, choices)
		}
	}
}

// field is one of a struct, with its name in a file.
type field struct {
	reflect.Value
	name      string
	omitEmpty bool
}

// fields returns those that a file has of a struct, with the fields of an inline one in its place.
func fields(v reflect.Value) (all []field) {
	for f, value := range v.Fields() {
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if option == "inline" {
			all = append(all, fields(value)...)
		} else if name != "" {
			all = append(all, field{value, name, option == "omitempty"})
		}
	}
	return all
}

// scalar sets v from a scalar.
func (d *decoder) scalar(n ast.Node, v reflect.Value, path string) {
	if block, is := n.(*ast.LiteralNode); is {
		n = block.Value
	}
	word, ok := n.(ast.ScalarNode)
	if !ok || word.GetValue() == nil {
		d.bad(n, path, "%q: it must be one word", n)
		return
	}
	text := fmt.Sprint(word.GetValue())
	var err error
	want := ""
	switch {
	case v.Type() == reflect.TypeFor[time.Duration]():
		want = "a length such as 500ms or 2m"
		var length time.Duration
		length, err = time.ParseDuration(text)
		v.SetInt(int64(length))
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Bool:
		want = "true or false"
		var b bool
		b, err = strconv.ParseBool(text)
		v.SetBool(b)
	case v.CanInt():
		want = "a whole number"
		var i int64
		i, err = strconv.ParseInt(text, 10, 64)
		v.SetInt(i)
	case v.CanUint():
		want = "a whole number from 0 on"
		var u uint64
		u, err = strconv.ParseUint(text, 10, 64)
		v.SetUint(u)
	}
	if err != nil {
		d.bad(n, path, "%q: use %s", text, want)
	}
}

// marshal writes a value so that unmarshal can read it: lists of structs one item a line,
// without empty fields if their tag says so.
func marshal(b *strings.Builder, v reflect.Value, indent string) {
	for _, x := range fields(v) {
		name, f := x.name, x.Value
		switch {
		case x.omitEmpty && f.IsZero():
		case f.Kind() == reflect.Struct:
			fmt.Fprintf(b, "%s%s:\n", indent, name)
			marshal(b, f, indent+"  ")
		case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct:
			fmt.Fprintf(b, "%s%s:\n", indent, name)
			for j := range f.Len() {
				var item strings.Builder
				marshal(&item, f.Index(j), indent+"    ")
				b.WriteString(indent + "  - " + strings.TrimPrefix(item.String(), indent+"    "))
			}
		case f.Type() == reflect.TypeFor[Majors]() && f.Len() == 1:
			fmt.Fprintf(b, "%s%s: %s\n", indent, name, scalarText(f.Index(0)))
		case f.Kind() == reflect.Slice:
			words := make([]string, f.Len())
			for j := range words {
				words[j] = scalarText(f.Index(j))
			}
			fmt.Fprintf(b, "%s%s: [%s]\n", indent, name, strings.Join(words, ", "))
		default:
			fmt.Fprintf(b, "%s%s: %s\n", indent, name, scalarText(f))
		}
	}
}

// scalarText renders a scalar. Text is always quoted as in JSON, which YAML also reads.
func scalarText(v reflect.Value) string {
	if v.Kind() == reflect.String {
		return strconv.Quote(v.String())
	}
	return fmt.Sprint(v.Interface())
}
