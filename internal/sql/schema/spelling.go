package schema

import (
	"cmp"
	"strings"
	"unicode/utf8"

	"healer/internal/sql/keyset"
)

// A key is what the output functions of its types print, as in the WAL. One row can still have several keys: a type may
// take 7.5 and 7.50 for equal, and files of earlier versions have keys that were cast to text, such as true for t.

// Spelling returns one text for the keys of one row. It serves to compare keys, and is no key itself.
func Spelling(columns []KeyColumn, key keyset.Key) keyset.Key {
	out := make(keyset.Key, len(key))
	for i, value := range key {
		out[i] = spell(cmp.Or(columns[i].OperandType, columns[i].Type), value)
	}
	return out
}

// AnySpelling is Spelling for a caller that does not know the types: keys of different rows may get the same text.
func AnySpelling(key keyset.Key) keyset.Key {
	out := make(keyset.Key, len(key))
	for i, value := range key {
		for _, typ := range []string{"bpchar", "public.citext", "boolean", "inet", "numeric"} {
			value = spell(typ, value)
		}
		out[i] = value
	}
	return out
}

func spell(typ, value string) string {
	switch {
	case typ == "numeric" && strings.Contains(value, "."):
		return strings.TrimSuffix(strings.TrimRight(value, "0"), ".")
	case typ == "bpchar":
		return strings.TrimRight(value, " ")
	case typ == "boolean" && (value == "true" || value == "false"):
		return value[:1]
	case typ == "inet" && strings.Contains(value, ":"):
		return strings.TrimSuffix(value, "/128")
	case typ == "inet":
		return strings.TrimSuffix(value, "/32")
	case strings.HasSuffix(typ, ".citext") && utf8.ValidString(value):
		return strings.Map(lowerASCII, value) // what other letters equal depends on the locale
	}
	return value
}

func lowerASCII(r rune) rune {
	if r >= 'A' && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}
