package schema_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/events"
	"healer/internal/text/goschema"
	"healer/topology"
)

const (
	document = "../../docs/reference/events.md"
	fields   = "README.md"
)

// TestDocument compares the generated parts of the documents with the catalog and the
// Go types.
func TestDocument(t *testing.T) {
	all := catalog()
	i := slices.IndexFunc(all, func(c entry) bool { return c.kind == events.RecoveryRefused })
	raw, err := all[i].example(t).Encode()
	if err != nil {
		t.Fatal(err)
	}
	section(t, document, "envelope", "\n```json\n"+indent(t, raw)+"\n```\n\n")
	section(t, document, "kinds", kindTable())
	section(t, fields, "data", dataSections(readSource(t)))
}

// kindTable lists the kinds, each with a link to its schema.
func kindTable() string {
	var b strings.Builder
	b.WriteString("\n| kind | severity | when | one event per | data |\n|---|---|---|---|---|\n")
	for _, c := range catalog() {
		sev, _ := c.kind.Severity()
		data := ""
		if typ := reflect.TypeOf(c.data); documented(typ) {
			data = strings.Replace(typeName(typ), "(#", "(../../events/schema/README.md#", 1)
		}
		fmt.Fprintf(&b, "| [`%s`](../../events/schema/%s.json) | %s | %s | %s | %s |\n",
			c.kind, c.kind, sev, strings.TrimSuffix(c.when, "."), c.same, data)
	}
	b.WriteByte('\n')
	return b.String()
}

func indent(t *testing.T, raw json.RawMessage) string {
	t.Helper()
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		t.Fatal(err)
	}
	return compact(v, "", 100)
}

// compact writes what fits into a line into one, in the order of the names.
func compact(v any, margin string, width int) string {
	line, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	var parts []string
	open, closing := "{", "}"
	switch v := v.(type) {
	case map[string]any:
		var keys []string
		for k := range v {
			keys = append(keys, k)
		}
		slices.Sort(keys)
		for _, k := range keys {
			parts = append(parts, fmt.Sprintf("%q: %s", k, compact(v[k], margin+"  ", width)))
		}
	case []any:
		open, closing = "[", "]"
		for _, e := range v {
			parts = append(parts, compact(e, margin+"  ", width))
		}
	default:
		return string(line)
	}
	short := strings.Join(parts, ", ")
	if len(margin)+len(short) < width && !strings.Contains(short, "\n") {
		return open + short + closing
	}
	return open + "\n" + margin + "  " + strings.Join(parts, ",\n"+margin+"  ") + "\n" + margin + closing
}

// documented reports whether the document lists the fields of a type.
func documented(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t != reflect.TypeFor[time.Time]() &&
		(t.PkgPath() == "healer/events" || t.PkgPath() == "healer/topology")
}

func dataSections(src goschema.Source) string {
	var b strings.Builder
	shown := map[reflect.Type]bool{}
	var show func(t reflect.Type)
	show = func(t reflect.Type) {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
			t = t.Elem()
		}
		if !documented(t) || shown[t] {
			return
		}
		shown[t] = true
		fmt.Fprintf(&b, "\n## %s\n\n", heading(t))
		var about []string
		if doc := src.Of(t); !strings.Contains(doc, " is the data of ") { // the table of kinds says that
			about = append(about, doc)
		}
		embedded := embeds(t)
		elsewhere := map[string]bool{}
		for _, e := range embedded {
			about = append(about, "It also has the fields of "+typeName(e)+".")
			for _, p := range src.Properties(e) {
				elsewhere[p.Name] = true
			}
		}
		if len(about) > 0 {
			b.WriteString(strings.Join(about, " ") + "\n\n")
		}
		b.WriteString("| field | type, meaning |\n|---|---|\n")
		var cells []string
		names := map[string][]string{} // fields without a comment share a row
		for _, p := range src.Properties(t) {
			if elsewhere[p.Name] {
				continue
			}
			cell := meaning(p)
			if names[cell] == nil {
				cells = append(cells, cell)
			}
			names[cell] = append(names[cell], "`"+p.Name+"`")
		}
		for _, cell := range cells {
			fmt.Fprintf(&b, "| %s | %s |\n", strings.Join(names[cell], ", "), cell)
		}
		for _, p := range src.Properties(t) {
			show(p.Type)
		}
		for _, e := range embedded {
			show(e)
		}
	}
	show(reflect.TypeFor[events.Event]())
	for _, c := range catalog() {
		show(reflect.TypeOf(c.data))
	}
	b.WriteByte('\n')
	return b.String()
}

// meaning is the type of a field and its comment, without the name that the comment begins with.
func meaning(p goschema.Property) string {
	text := typeName(p.Type)
	if p.Quoted {
		text = "string"
	}
	if p.Optional {
		text += ", optional"
	}
	doc := strings.TrimSuffix(p.Doc, ".")
	for _, verb := range []string{"is", "are"} {
		doc = strings.TrimPrefix(doc, "`"+p.Name+"` "+verb+" ")
	}
	if doc != "" {
		text += ": " + doc
	}
	return text
}

// embeds are the types whose fields are among those of t.
func embeds(t reflect.Type) (out []reflect.Type) {
	for i := range t.NumField() {
		if f := t.Field(i); f.Anonymous {
			out = append(out, f.Type)
		}
	}
	return out
}

// heading is a type's heading. Two types are called Slot: the data of an event, and the
// replication slot in it.
func heading(t reflect.Type) string {
	if t == reflect.TypeFor[topology.Slot]() {
		return "Replication slot"
	}
	return t.Name()
}

func typeName(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case t == reflect.TypeFor[topology.LSN]():
		return "LSN"
	case t == reflect.TypeFor[json.RawMessage]():
		return "object"
	case documented(t):
		return "[" + heading(t) + "](#" + strings.ReplaceAll(strings.ToLower(heading(t)), " ", "-") + ")"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return typeName(t.Elem())
	case reflect.Slice:
		return "list of " + typeName(t.Elem())
	case reflect.Map:
		return "map to " + typeName(t.Elem())
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	default:
		return "integer"
	}
}
