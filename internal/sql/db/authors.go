package db

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/topology"
)

// RepairPrefix begins the names of the origins under which repairs are written; the rest
// is the author of the version that won.
const RepairPrefix = "healer:repair:"

// Deployment stands for the author in the origin under which a schema change gives rows their values. No node has that name. Like
// the rewrite of a table, this is no write of the rows, and does not make them any younger.
const Deployment = "(deployment)"

// A transaction that commits under a replication origin needs an origin LSN, which the WAL keeps. A repair uses one of these
// values as that LSN, to say what the repair means for the columns of its rows.
const (
	// RepairDecides: no change from before it may come back.
	RepairDecides topology.LSN = 1
	// RepairFollows: it goes by the last writes as far as they were known, and a comparison that knows more may correct it.
	RepairFollows topology.LSN = 2
)

// Author maps an origin's name to the node whose writes are committed under it.
func Author(authors map[string]string, origin string) string {
	if node, ok := authors[origin]; ok {
		return node
	}
	if len(origin) > len(RepairPrefix) && origin[:len(RepairPrefix)] == RepairPrefix {
		return origin[len(RepairPrefix):]
	}
	return ""
}

// ReadAuthors returns the author of each origin of a server by its id. 0 is the server
// itself; the author of an origin outside the mesh is "".
func ReadAuthors(ctx context.Context, conn *pgconn.PgConn, node string, names map[string]string) (map[uint32]string, error) {
	got, err := Query(ctx, conn, OriginsQuery)
	if err != nil {
		return nil, fmt.Errorf("read replication origins: %w", err)
	}
	return ParseAuthors(got, node, names)
}

// OriginsQuery selects the id and the name of each origin.
const OriginsQuery = `SELECT roident, roname FROM pg_catalog.pg_replication_origin`

// ParseAuthors maps the ID of each replication origin to its node, as ReadAuthors does, for a caller that has run OriginsQuery
// itself.
func ParseAuthors(got Rows, node string, names map[string]string) (map[uint32]string, error) {
	authors := map[uint32]string{0: node}
	for _, r := range got {
		id, err := strconv.ParseUint(string(r[0]), 10, 32)
		if err != nil {
			return nil, fmt.Errorf("read replication origins: %w", err)
		}
		authors[uint32(id)] = Author(names, string(r[1]))
	}
	for id, author := range Writers(names) {
		if other, taken := authors[id]; taken && other != author {
			return nil, codes.New("origin_ambiguous").On(node).
				Remedyf("if the entry of pg_replication_origin with roident %d is unused, drop it; "+
					"otherwise rename node %s, whose ID is a hash of its name", id, author).
				Errorf("cannot tell the commits of node %s from those of %s, "+
					"because both are recorded with origin ID %d", author, other, id)
		}
		authors[id] = author
	}
	return authors, nil
}

// Writers maps ids that are in commits, but belong to no origin, to nodes.
func Writers(names map[string]string) map[uint32]string {
	ids := map[uint32]string{}
	for name, node := range names {
		if id, ok := topology.ParseWriterName(name); ok {
			ids[id] = node
		}
	}
	return ids
}
