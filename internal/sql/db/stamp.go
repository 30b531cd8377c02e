package db

import (
	"cmp"
	"strconv"
	"strings"

	"healer/internal/sql/keyset"
)

// StoredAt and StoredUnder are the commit timestamp and the origin of the transaction that stored the row t.
// The row was written no later, but perhaps earlier: see package evidence.
const (
	StoredAt    = "pg_catalog.pg_xact_commit_timestamp(t.xmin)"
	StoredUnder = "(pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident"
)

// DeploymentOrigin is the id of the replication origin of Deployment; NULL if the server has none.
const DeploymentOrigin = `(SELECT roident FROM pg_catalog.pg_replication_origin WHERE roname = '` + RepairPrefix + Deployment + `')`

// StampOf renders an expression for the origin and the commit timestamp of a row as one text: "<roident> <microseconds since
// 2000>", or an empty text if they are unknown.
//
// The origin of Deployment is given by name. A schema change may create it after the caller has read the server's origins, and
// the row would then pass for a recent write by an unknown node, and win every conflict.
func StampOf(row string) string {
	return `(SELECT pg_catalog.concat_ws(' ', CASE w.roident WHEN ` + DeploymentOrigin + ` THEN '` + Deployment + `' ELSE w.roident::text END,` +
		` (extract(epoch FROM w.timestamp) * 1000000 - 946684800000000)::bigint) FROM pg_catalog.pg_xact_commit_timestamp_origin(` + row + `.xmin) AS w)`
}

// ParseStamp parses the result of StampOf; authors are those of the server that returned
// it.
func ParseStamp(text string, authors map[uint32]string) keyset.Stamp {
	id, micros, ok := strings.Cut(text, " ")
	if !ok {
		return keyset.Stamp{At: keyset.Unknown}
	}
	at, err := strconv.ParseInt(micros, 10, 64)
	if err != nil {
		return keyset.Stamp{At: keyset.Unknown}
	}
	if id == Deployment {
		return keyset.Stamp{At: at, Author: Deployment}
	}
	origin, err := strconv.ParseUint(id, 10, 32)
	if err != nil {
		return keyset.Stamp{At: keyset.Unknown}
	}
	return keyset.Stamp{At: at, Author: authors[uint32(origin)]}
}

// Written describes a stamp for an operator.
func Written(s keyset.Stamp) string {
	who := cmp.Or(s.Author, "an unknown node")
	if s.At == keyset.Unknown {
		return who + " at an unknown time"
	}
	return who + " at " + Timestamp(s.At)
}
