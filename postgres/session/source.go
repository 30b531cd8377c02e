package session

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"healer/postgres/conninfo"
)

// connectTimeout limits the attempts at all hosts if the connection string has no limit.
const connectTimeout = 5 * time.Second

// Source opens sessions with the server, or servers, of one connection string. It is safe
// for concurrent use.
type Source struct {
	// target is a pointer so that Source stays comparable.
	target *target
	// driver is the last usable reading of the password file and the certificates.
	driver atomic.Pointer[pgx.ConnConfig]
	// limited is set when the server supports transaction_timeout.
	limited atomic.Bool
	// pooled is set when a connection pooler answers, which accepts few settings.
	pooled atomic.Bool
}

// target is a parsed connection string.
type target struct {
	params conninfo.Params
	// hosts are the servers that are tried, one after the other.
	hosts []conninfo.Host
}

// New returns the Source for a connection string. It reads the certificates and the
// password file, and does not connect. Its errors never contain a value of the string.
func New(p conninfo.Params) (*Source, error) {
	p, err := Resolve(p)
	if err != nil {
		return nil, err
	}
	hosts, err := p.Hosts()
	if err != nil {
		return nil, err
	}
	s := &Source{target: &target{params: p, hosts: hosts}}
	if err := s.read(); err != nil {
		return nil, err
	}
	return s, nil
}

// read configures the driver from the files as they are now.
func (s *Source) read() error {
	var driver *pgx.ConnConfig
	for _, h := range s.target.hosts {
		cfg, err := configure(s.target.params, h)
		if err != nil {
			return err
		}
		if driver == nil {
			driver = cfg
			continue
		}
		first := &pgconn.FallbackConfig{Host: cfg.Host, Port: cfg.Port, TLSConfig: cfg.TLSConfig}
		driver.Fallbacks = append(append(driver.Fallbacks, first), cfg.Fallbacks...)
	}
	s.driver.Store(driver)
	return nil
}

// Resolve reads the service that the connection string names, if any, so that the result
// is complete without it.
func Resolve(p conninfo.Params) (conninfo.Params, error) {
	name := p.Get("service")
	if name == "" {
		return p, nil
	}
	file := p.Get("servicefile")
	if file == "" {
		file = os.Getenv("PGSERVICEFILE")
	}
	if file == "" {
		home, _ := os.UserHomeDir()
		file = filepath.Join(home, ".pg_service.conf")
		if _, err := os.Stat(file); err != nil && os.Getenv("PGSYSCONFDIR") != "" {
			file = filepath.Join(os.Getenv("PGSYSCONFDIR"), "pg_service.conf")
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("the dsn names a service, but the service file (servicefile, PGSERVICEFILE or ~/.pg_service.conf) cannot be opened: %w", reason(err))
	}
	return p.Without("service", "servicefile").FromService(name, string(text))
}

// reason returns a file's error without the name of the file.
func reason(err error) error {
	var path *fs.PathError
	if errors.As(err, &path) {
		return path.Err
	}
	return err
}

// configure lets the client parse everything but the host and the database. The client
// takes missing values from the environment and the home directory: user, password and
// certificates. It must not do so for the place, or a typing error would lead to another
// server.
func configure(p conninfo.Params, h conninfo.Host) (*pgx.ConnConfig, error) {
	given := p.ForClient()
	if strings.HasPrefix(strings.TrimSpace(p.Get("connect_timeout")), "-") {
		given = given.Without("connect_timeout")
	}
	if p.Get("target_session_attrs") == "" {
		given = given.With("target_session_attrs", "any")
	}
	h.Name = cmp.Or(h.Name, "localhost")
	if strings.HasPrefix(h.Name, "@") {
		given = given.With("sslmode", "disable") // as for sockets in a directory
	}
	given = given.With("host", h.Name).With("port", fmt.Sprint(h.Port)).With("dbname", p.Database())
	cfg, err := pgx.ParseConfig(given.String())
	if err != nil {
		return nil, refusal(p, err)
	}
	cfg.Database = p.Database()
	cfg.RuntimeParams = selected(cfg.RuntimeParams, "application_name", "options")
	configs := []*tls.Config{cfg.TLSConfig}
	for _, f := range cfg.Fallbacks {
		configs = append(configs, f.TLSConfig)
		if h.Addr != "" {
			f.Host = h.Addr
		}
	}
	if h.Addr != "" {
		cfg.Host = h.Addr // certificate and password still belong to the name
	}
	for _, t := range configs {
		if t != nil {
			t.MinVersion, t.MaxVersion = version(p.Get("ssl_min_protocol_version")), version(p.Get("ssl_max_protocol_version"))
		}
	}
	return cfg, nil
}

func selected(from map[string]string, keys ...string) map[string]string {
	out := map[string]string{}
	for _, k := range keys {
		if v := from[k]; v != "" {
			out[k] = v
		}
	}
	return out
}

// version returns the number of a TLS version; 0 means the default.
func version(name string) uint16 {
	switch strings.ToLower(name) {
	case "tlsv1":
		return tls.VersionTLS10
	case "tlsv1.1":
		return tls.VersionTLS11
	case "tlsv1.2":
		return tls.VersionTLS12
	case "tlsv1.3":
		return tls.VersionTLS13
	}
	return 0
}

// refusal explains why the client refuses a string that was checked: because of a file,
// or of the environment.
func refusal(p conninfo.Params, err error) error {
	var path *fs.PathError
	if errors.As(err, &path) {
		for _, w := range p {
			if w.Value == path.Path {
				return fmt.Errorf("the file given as %s cannot be read: %w", w.Key, path.Err)
			}
		}
		return path // a file that the string does not name
	}
	if inner := errors.Unwrap(err); inner != nil {
		return inner
	}
	return errors.New("an environment variable that completes the dsn, such as PGPORT or PGSSLMODE, has an invalid value: check those that begin with PG")
}

// Options are the settings in which sessions differ.
type Options struct {
	// Dial connects to one address.
	Dial Dial
	// Set are settings that override Settings. One with an empty value is left as the server has it.
	Set map[string]string
	// Path makes RESET search_path return to the database's own search path. Until then
	// the path is pg_catalog in this session too.
	Path bool
	// Limit limits the attempt at one host, instead of the connection string's own limit.
	Limit time.Duration
	// Watch ends the running statement when its context ends; may be nil.
	Watch func(*pgconn.PgConn) ctxwatch.Handler
}

// Config returns the configuration for the next session. Like libpq it reads the password file and
// the certificates each time, so that they can be rotated.
func (s *Source) Config(ctx context.Context, o Options) *pgconn.Config {
	_ = s.read() // files that are just being replaced must not prevent a session
	cfg := s.driver.Load().Config.Copy()
	begin := Settings()
	maps.Copy(begin, cfg.RuntimeParams)
	maps.Copy(begin, o.Set)
	maps.DeleteFunc(begin, func(_, value string) bool { return value == "" })
	if o.Path {
		delete(begin, "search_path")
	}
	if s.limited.Load() {
		begin[transactionTimeout] = "0"
	}
	if s.pooled.Load() {
		maps.DeleteFunc(begin, func(name, _ string) bool { return !slices.Contains(poolerSettings(), name) })
	}
	cfg.RuntimeParams = begin
	cfg.ConnectTimeout = s.share(ctx, o.Limit)
	cfg.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil } // dialAny does
	cfg.DialFunc = pgconn.DialFunc(dialAny(o.Dial, net.DefaultResolver.LookupHost))
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error { return s.complete(ctx, conn, begin) }
	if o.Watch != nil {
		cfg.BuildContextWatcherHandler = o.Watch
	}
	if wanted := cfg.ValidateConnect; wanted != nil {
		cfg.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error { return otherRole(wanted(ctx, conn)) }
	}
	return cfg
}

// ErrOtherRole says that a server answers which is not what target_session_attrs asks for, such as a
// standby in place of a primary.
var ErrOtherRole = errors.New("the server is not of the kind that target_session_attrs in the connection string asks for")

// otherRole marks the error of a server that is not to be used. One that is only not preferred is used
// if there is no other.
func otherRole(err error) error {
	var rather *pgconn.NotPreferredError
	var pg *pgconn.PgError
	if err == nil || errors.As(err, &rather) || errors.As(err, &pg) || pgconn.Timeout(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrOtherRole, err)
}

// Connect opens a session.
func (s *Source) Connect(ctx context.Context, o Options) (*pgconn.PgConn, error) {
	conn, err := pgconn.ConnectConfig(ctx, s.Config(ctx, o))
	if s.Adapt(err) {
		conn, err = pgconn.ConnectConfig(ctx, s.Config(ctx, o))
	}
	return conn, err
}

// Driver is Config for the driver's own connections. Each statement takes one round trip,
// and nothing is cached that a change of the schema could make invalid.
func (s *Source) Driver(ctx context.Context, o Options) *pgx.ConnConfig {
	cfg := s.driver.Load().Copy()
	cfg.Config = *s.Config(ctx, o)
	cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	return cfg
}

// Open opens a session as a connection of the driver.
func (s *Source) Open(ctx context.Context, o Options) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, s.Driver(ctx, o))
	if s.Adapt(err) {
		conn, err = pgx.ConnectConfig(ctx, s.Driver(ctx, o))
	}
	return conn, err
}

// Hosts is how many servers the connection string names.
func (s *Source) Hosts() int { return len(s.target.hosts) }

// share returns how long the attempt at one of the hosts may take.
func (s *Source) share(ctx context.Context, limit time.Duration) time.Duration {
	limit = cmp.Or(limit, s.driver.Load().ConnectTimeout, connectTimeout/time.Duration(s.Hosts()))
	if end, ok := ctx.Deadline(); ok && s.Hosts() > 1 {
		limit = min(limit, time.Until(end)/time.Duration(s.Hosts()))
	}
	return limit
}
