package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/topology"
)

// Commit is a committed transaction in a server's WAL.
type Commit struct {
	// Begin is the LSN at which the commit record begins. A slot whose confirmed_flush_lsn equals it still delivers the
	// transaction.
	Begin topology.LSN
	// At is the commit timestamp, as set by the node that first committed the transaction.
	At time.Time
}

// scanned is how many changes one statement decodes.
const scanned = 20000

// Begins says how to decode the WAL in order to find the transactions' BEGIN messages.
type Begins struct {
	// Plugin is an output plugin, Options are alternating names and values.
	Plugin  string
	Options []string
	// Flags is the number of bytes in a BEGIN message between the type byte and the commit LSN. The commit timestamp follows the
	// LSN.
	Flags int
}

// FirstCommit returns the first transaction after the slot's confirmed_flush_lsn that committed at or after the given time; false
// if there is none. It does not find transactions that changed no published table. It has no timeout other than that of ctx.
func (s *Server) FirstCommit(ctx context.Context, slot string, when time.Time) (Commit, bool, error) {
	var options []string
	if err := s.JSON(ctx, &options, publishedSQL); err != nil || len(options) == 0 {
		return Commit{}, false, err
	}
	return s.FirstCommitBy(ctx, slot, when, Begins{Plugin: "pgoutput", Options: options})
}

// FirstCommitBy is like FirstCommit, with the caller's choice of output plugin. It decodes the WAL through a temporary copy of
// the slot.
func (s *Server) FirstCommitBy(ctx context.Context, slot string, when time.Time, by Begins) (Commit, bool, error) {
	conn, err := s.source.Open(ctx, alone(nil))
	if err != nil {
		return Commit{}, false, s.wrap(ctx, err)
	}
	defer Hangup(conn.PgConn()) // the copy is dropped with the session
	var copied string
	err = conn.QueryRow(ctx, `SELECT slot_name FROM pg_copy_logical_replication_slot(
		$1, 'healer_scan_' || pg_backend_pid() || '_s', true, $2)`, slot, by.Plugin).Scan(&copied)
	if err != nil {
		return Commit{}, false, s.wrap(ctx, err)
	}
	c, ok, err := scan(ctx, conn, copied, when, by)
	return c, ok, s.wrap(ctx, err)
}

// AnyOrigin is an SQL array expression for the pgoutput option that includes changes replicated from other nodes. Before
// PostgreSQL 16 the array is empty: the option does not exist, and those changes are always included.
const AnyOrigin = `CASE WHEN current_setting('server_version_num')::int >= 160000 THEN ARRAY['origin', 'any'] ELSE '{}' END`

// publishedSQL selects the pgoutput options for all publications of the database; none if
// it has none, since pgoutput then decodes nothing.
const publishedSQL = `SELECT CASE WHEN count(*) = 0 THEN '[]' ELSE to_jsonb(ARRAY['proto_version', '1',
	'publication_names', string_agg(quote_ident(pubname), ',')] || ` + AnyOrigin + `) END FROM pg_publication`

// beginsSQL parses the BEGIN messages: a byte, optional flags, the LSN of the commit
// record, and the commit timestamp in microseconds since 2000.
const beginsSQL = `WITH changes AS MATERIALIZED (
		SELECT data FROM pg_logical_slot_get_binary_changes($1, NULL, $3, VARIADIC $4::text[])
	), begins AS (
		SELECT ('x' || encode(substring(data FROM 2 + $5::int FOR 8), 'hex'))::bit(64)::bigint AS at,
			('x' || encode(substring(data FROM 10 + $5::int FOR 8), 'hex'))::bit(64)::bigint AS us
		FROM changes WHERE get_byte(data, 0) = ascii('B')
	)
	SELECT (SELECT count(*) FROM changes), b.at, b.us FROM (SELECT) one
	LEFT JOIN (SELECT * FROM begins WHERE us >= $2 ORDER BY at LIMIT 1) b ON true`

func scan(ctx context.Context, conn *pgx.Conn, slot string, when time.Time, by Begins) (Commit, bool, error) {
	epoch := time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)
	for {
		var n int64
		var at, us *int64
		err := conn.QueryRow(ctx, beginsSQL, slot, when.Sub(epoch).Microseconds(), scanned, by.Options, by.Flags).Scan(&n, &at, &us)
		switch {
		case err != nil:
			return Commit{}, false, err
		case at != nil && us != nil:
			return Commit{
				Begin: topology.LSN(*at), //nolint:gosec // the original 64 bits
				At:    epoch.Add(time.Duration(*us) * time.Microsecond),
			}, true, nil
		case n == 0:
			return Commit{}, false, nil
		}
	}
}
