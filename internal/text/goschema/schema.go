package goschema

import (
	"encoding"
	"encoding/json"
	"reflect"
	"time"

	"healer/topology"
)

// Object is a JSON Schema.
type Object = map[string]any

// Writer writes schemas.
type Writer struct {
	Source Source
	// Known may return the schema of a type, such as a reference to a schema elsewhere.
	// Where it returns nil, or is nil itself, the schema is made from the type.
	Known func(reflect.Type) Object
	// Nulls allows null for required fields that may be nil in Go.
	Nulls bool
}

// Schema returns the schema of a type. It panics for a type with an unknown MarshalJSON
// or MarshalText.
func (w Writer) Schema(t reflect.Type) Object {
	if w.Known != nil {
		if of := w.Known(t); of != nil {
			return of
		}
	}
	switch {
	case t == reflect.TypeFor[time.Time]():
		return Object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[topology.LSN]():
		return Object{"type": "string", "pattern": "^[0-9A-F]{1,8}/[0-9A-F]{1,8}$"}
	case t == reflect.TypeFor[json.RawMessage]():
		return Object{}
	case t.Kind() != reflect.Pointer && (t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || t.Implements(reflect.TypeFor[json.Marshaler]())):
		panic(t.String() + " writes itself in a way that is not known here")
	}
	switch t.Kind() {
	case reflect.String:
		return Object{"type": "string"}
	case reflect.Bool:
		return Object{"type": "boolean"}
	case reflect.Int, reflect.Int64:
		return Object{"type": "integer"}
	case reflect.Uint32, reflect.Uint64:
		return Object{"type": "integer", "minimum": 0}
	case reflect.Pointer:
		return w.Schema(t.Elem())
	case reflect.Slice:
		return Object{"type": "array", "items": w.Schema(t.Elem())}
	case reflect.Map:
		return Object{"type": "object", "additionalProperties": w.Schema(t.Elem())}
	case reflect.Struct:
		return w.Struct(t)
	default:
		panic(t.String() + " has no schema")
	}
}

// Struct returns the schema of a struct without asking Known for it.
func (w Writer) Struct(t reflect.Type) Object {
	props, required := Object{}, []any{}
	for _, p := range w.Source.Properties(t) {
		of := w.Schema(p.Type)
		if p.Quoted {
			of = Object{"type": "string", "pattern": "^[0-9]+$"}
		}
		if p.Doc != "" {
			of["description"] = p.Doc
		}
		if k := p.Type.Kind(); !p.Optional {
			required = append(required, p.Name)
			if w.Nulls && (k == reflect.Slice || k == reflect.Map || k == reflect.Pointer) {
				of["type"] = []any{of["type"], "null"} // none of them
			}
		}
		props[p.Name] = of
	}
	out := Object{"type": "object", "properties": props, "required": required}
	if doc := w.Source.Of(t); doc != "" {
		out["description"] = doc
	}
	return out
}
