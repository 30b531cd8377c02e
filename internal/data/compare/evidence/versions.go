package evidence

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// VersionOf returns the select list that ReadVersions expects, for a row with the alias t and its key with the alias k. xmin
// and digest are the SQL expressions for Version.Xmin and Version.Digest.
func VersionOf(xmin, digest string) string {
	return "k.i, t.tableoid, t.xmin, " + db.StampOf("t") + ", " + xmin + ", " + digest
}

// ReadVersions runs a query that selects VersionOf, and calls found with the index of each key that has a row. The stamps are
// raw commit timestamps, which must not be trusted before CheckTimestamps.
func ReadVersions(ctx context.Context, conn *pgconn.PgConn, authors map[uint32]string, sql string, keys [][]byte, found func(int, conflict.Version)) error {
	got, err := db.Query(ctx, conn, sql, keys...)
	if err != nil {
		return err
	}
	return ParseVersions(got, authors, found)
}

// ParseVersions calls found with each row version in got, as ReadVersions does, for a caller that has run the query itself.
func ParseVersions(got db.Rows, authors map[uint32]string, found func(int, conflict.Version)) error {
	for _, row := range got {
		var i, relation, xid int64
		if err := db.Numbers(row, &i); err != nil {
			return err
		}
		if row[1] == nil { // an outer join has found no row
			found(int(i-1), conflict.Version{})
			continue
		}
		if err := db.Numbers(row[1:], &relation, &xid); err != nil {
			return err
		}
		found(int(i-1), conflict.Version{
			Present: true, Stamp: db.ParseStamp(string(row[3]), authors), Xmin: string(row[4]), Digest: string(row[5]),
			Tuple: conflict.Tuple{Relation: uint32(relation), XID: uint32(xid)}, //nolint:gosec // both have 32 bits
		})
	}
	return nil
}

// Date calls CheckTimestamps, and then Consult for the versions whose time is still uncertain. After transaction ID wraparound
// that is all of them.
func (n Node) Date(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version) error {
	if err := n.CheckTimestamps(ctx, columns, keys, versions); err != nil {
		return err
	}
	var undated []*conflict.Version
	var theirs []keyset.Key
	for i, v := range versions {
		if v.Present && !v.Dated() {
			undated, theirs = append(undated, v), append(theirs, keys[i])
		}
	}
	return n.consult(ctx, tab, columns, theirs, undated, true)
}

// DateOther is Date for a row that holds a unique value which another row needs.
func (n Node) DateOther(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, row *schema.OtherRow) (conflict.Version, error) {
	xid, err := strconv.ParseUint(row.Xmin, 10, 32)
	if err != nil {
		return conflict.Version{}, err
	}
	v := conflict.Version{Present: true, Xmin: row.Xmin, Stamp: row.By, Tuple: conflict.Tuple{Relation: row.Relation, XID: uint32(xid)}}
	err = n.Date(ctx, tab, columns, []keyset.Key{row.ID}, []*conflict.Version{&v})
	return v, err
}
