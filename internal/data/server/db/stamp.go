package db

import (
	"strconv"
	"strings"

	"healer/internal/data/keyset"
)

// StoredAt and StoredUnder are the commit timestamp and the origin of the transaction that stored the row t.
// The row was written no later, but perhaps earlier: see package evidence.
const (
	StoredAt    = "pg_catalog.pg_xact_commit_timestamp(t.xmin)"
	StoredUnder = "(pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident"
)

// StampOf renders an expression for the origin and the commit timestamp of a row as one
// text: "<roident> <microseconds since 2000>", or an empty text if they are unknown.
func StampOf(row string) string {
	return `(SELECT pg_catalog.concat_ws(' ', w.roident, (extract(epoch FROM w.timestamp) * 1000000 - 946684800000000)::bigint)` +
		` FROM pg_catalog.pg_xact_commit_timestamp_origin(` + row + `.xmin) AS w)`
}

// ParseStamp parses the result of StampOf; authors are those of the server that returned
// it.
func ParseStamp(text string, authors map[uint32]string) keyset.Stamp {
	id, micros, ok := strings.Cut(text, " ")
	if !ok {
		return keyset.Stamp{At: keyset.Unknown}
	}
	origin, err := strconv.ParseUint(id, 10, 32)
	if err != nil {
		return keyset.Stamp{At: keyset.Unknown}
	}
	at, err := strconv.ParseInt(micros, 10, 64)
	if err != nil {
		return keyset.Stamp{At: keyset.Unknown}
	}
	return keyset.Stamp{At: at, Author: authors[uint32(origin)]}
}

// Written describes a stamp for an operator.
func Written(s keyset.Stamp) string {
	who := s.Author
	if who == "" {
		who = "an unknown node"
	}
	if s.At == keyset.Unknown {
		return who + " at an unknown time"
	}
	return who + " at " + Timestamp(s.At)
}
