package replay

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Converted is a column, by OID and attnum, whose values the origin converted at the time At. Its earlier changes have
// stale values.
type Converted struct {
	Table  uint32
	Column int16
	At     int64
}

// readConverted returns retyped.converted. A recorded statement has the same commit timestamp on all nodes, which shows
// whether the target has run it. A change with the whole old row stays as it is, because a merge compares the two rows.
func (l *backlogPass) readConverted(ctx context.Context, b *apply.Table, logged *wal.Relation) (map[int]int64, error) {
	sql := `SELECT attname, ` + schema.AlteredAt("a") + ` FROM pg_attribute a
		WHERE attrelid = $1::oid AND attnum = $2::int2 AND attrelid IN ($3::oid, pg_partition_root($3::oid))`
	out := map[int]int64{}
	for _, c := range l.gap.Converted {
		table, column := fmt.Append(nil, c.Table), fmt.Append(nil, c.Column)
		got, err := db.Query(ctx, l.reshaper.conn, sql, table, column, fmt.Append(nil, logged.ID))
		if err != nil {
			return nil, err
		}
		if len(got) == 0 || logged.Identity == wal.IdentityFull {
			continue
		}
		here, _ := b.Tab.Column(string(got[0][0]))
		if at := slices.Index(b.Rel.Names(), here.Name); at >= 0 && fmt.Sprint(here.Altered) == string(got[0][1]) {
			out[at] = max(out[at], c.At)
		}
	}
	return out, nil
}

// stale returns the positions of the values that the origin has converted since the change.
func (r *retyped) stale(m *wal.Change) (out []int) {
	for at, converted := range r.converted {
		if m.Tx.Time < converted && m.New[at].Kind != wal.DatumUnchanged {
			out = append(out, at)
		}
	}
	return out
}
