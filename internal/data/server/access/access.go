// Package access controls what clients can do on one node's server. It terminates their sessions, makes the server read-only or
// writable for them, checks whether it accepts their writes, and manages synchronous_standby_names.
package access

import (
	"context"
	"net"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/postgres/session"
)

const (
	// setting makes a server read-only for clients. Apply workers and Healer's sessions ignore it.
	setting = "default_transaction_read_only"
	// poll is the interval at which a server is polled while waiting for a quick operation.
	poll = 3 * time.Millisecond
)

// clientsSQL selects the sessions of the database's clients, without Healer's own.
const clientsSQL = `SELECT * FROM pg_stat_activity WHERE backend_type = 'client backend' AND datname = current_database()
	AND NOT (usename = session_user AND (application_name LIKE 'healer%' OR application_name = current_setting('application_name')))`

// Server is one node's server.
type Server struct {
	*postgres.Server
	dsn string
}

// New wraps s without contacting the server. dsn is the connection string that s was opened with.
func New(s *postgres.Server, dsn string) Server { return Server{s, dsn} }

// asClient opens a session in which the named setting has the value that a client would get. Healer's other sessions override it.
func (s Server) asClient(ctx context.Context, name string) (*pgx.Conn, error) {
	params, err := conninfo.ParseStored(s.dsn)
	if err != nil {
		return nil, err
	}
	source, err := session.New(params)
	if err != nil {
		return nil, err
	}
	conn, err := source.Open(ctx, session.Options{Dial: new(net.Dialer).DialContext, Set: map[string]string{name: ""}})
	return conn, postgres.Wrap(s.Name(), err)
}
