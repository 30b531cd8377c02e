package schema

import (
	"fmt"
	"strconv"
	"strings"
)

// Hasher has, for each column, a use of PostgreSQL's hash functions with which two values have the
// same hash only if they have the same text.
type Hasher map[string]hashing

// hashing is how a column is added to the hash of a row: by a call of a function, whose seed is the
// hash so far.
type hashing struct {
	// function hashes value; neither it nor word is ever NULL.
	function, value string
	// word is a bigint that changes the seed, which costs less than a call. With no function it
	// belongs to the call for another column.
	word string
	// record is the value of a column without a function. Those are hashed together, which takes as
	// long as many calls.
	record string
}

// NewHasher is for some columns of a table that each of several servers has. These must have one encoding; oldest is
// the lowest of their major versions.
func NewHasher(defs []*Table, columns []string, oldest int) Hasher {
	out := Hasher{}
	for _, name := range columns {
		typ, null := "", false
		for i, d := range defs {
			c, _ := d.Column(name)
			if i == 0 {
				typ = c.BuiltinType
			} else if c.BuiltinType != typ {
				typ = ""
			}
			null = null || !c.NotNull
		}
		h := hashingOf("t."+QuoteIdent(name), typ, null)
		if h.function != hashBytes || oldest >= 18 {
			h.record = ""
		} else {
			h = hashing{record: h.record}
		}
		out[name] = h
	}
	return out
}

// hashBytes is the server's function that hashes a bytea. It is new in PostgreSQL 18.
const hashBytes = "hashbyteaextended"

// hashingOf returns how a column of the type typ is hashed. typ is "" if the type is not built in, or differs between the nodes.
// null is true if the column may be NULL.
func hashingOf(column, typ string, null bool) hashing {
	flag := "CASE WHEN " + column + " IS NULL THEN 1::bigint ELSE 0::bigint END"
	simple := func(function, value, zero string) hashing {
		if !null {
			return hashing{function: function, value: value}
		}
		// NULL has the hash of another value, with another seed.
		return hashing{function: function, value: "COALESCE(" + value + ", " + zero + ")", word: flag}
	}
	bytes := func(value string) hashing {
		h := hashing{function: hashBytes, value: value, record: value}
		if null {
			h.value = "COALESCE(" + value + ", '')" // every other value has bytes
		}
		return h
	}
	switch typ {
	case "int2", "int4", "oid":
		return simple("hash"+typ+"extended", column, "0::pg_catalog."+typ)
	case "bool":
		return simple("hashint4extended", column+"::pg_catalog.int4", "0")
	case "uuid":
		return simple("uuid_hash_extended", column, "'00000000-0000-0000-0000-000000000000'")
	case "inet":
		return simple("hashinetextended", column, "'0.0.0.0'")
	case "text", "varchar":
		h := simple("hashtextextended", column, "''::pg_catalog.text")
		h.value += collateC
		return h
	// The hash functions of these types lose information: they fold 64 bits into 32, so that -1 and
	// 4294967295 are equal, and ignore signs, scales, -0 or trailing blanks.
	case "int8":
		if !null {
			return hashing{word: column}
		}
		return hashing{function: "hashint8extended", value: flag, word: "COALESCE(" + column + ", 0)"}
	case "float4", "float8":
		return bytes("pg_catalog." + typ + "send(" + column + ")")
	case "numeric", "date", "time", "timestamp", "timestamptz":
		return bytes("pg_catalog." + typ + "_send(" + column + ")")
	case "bytea", "bpchar":
		value := map[string]string{"bytea": column, "bpchar": "pg_catalog.bpcharsend(" + column + ")"}[typ]
		h := simple(hashBytes, value, "''")
		h.record = value
		return h
	default: // as it is printed, whatever the cast to text does
		return hashing{function: "hashtextextended", value: "ROW(" + column + ")::text" + collateC}
	}
}

// collateC is for texts that a collation may treat as equal although they differ.
const collateC = ` COLLATE pg_catalog."C"`

// Of is the hash of some columns of the row t, a bigint; different seeds give independent hashes. If
// the columns' hashes were added, as for a record, the sum over all rows would not change when two
// rows exchange values. So a call comes last.
func (h Hasher) Of(columns []string, seed int) string {
	var record, words []string
	var steps, calls []hashing
	for _, name := range columns {
		switch c := h[name]; {
		case c.record != "":
			record = append(record, c.record)
		case c.function == "":
			words = append(words, c.word)
		case c.word == "":
			calls = append(calls, c)
		default:
			steps = append(steps, c)
		}
	}
	// A seed takes one word, so that no two can cancel each other out.
	last := hashing{function: "hashint4extended", value: strconv.Itoa(seed)}
	for i := range max(len(words), len(calls)) {
		step := last
		if i < len(calls) {
			step = calls[i]
		}
		if i < len(words) {
			step.word = words[i]
		}
		steps = append(steps, step)
	}
	if steps == nil {
		steps = []hashing{last}
	}
	out := ""
	if record != nil {
		out = fmt.Sprintf("pg_catalog.hash_record_extended(ROW(%s), %d)", strings.Join(record, ", "), seed)
	}
	for _, s := range steps {
		switch {
		case out == "" && s.word == "":
			out = strconv.Itoa(seed)
		case out == "" && (seed == 0 || s.value == last.value):
			out = s.word
		case out == "":
			out = fmt.Sprintf("(%d # %s)", seed, s.word)
		case s.word != "":
			out = "(" + out + " # " + s.word + ")"
		}
		out = "pg_catalog." + s.function + "(" + s.value + ", " + out + ")"
	}
	return out
}
