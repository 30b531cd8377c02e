package pgtest

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"healer/internal/lab/localpg"
)

// EnvMajor names the environment variable that chooses the major version of all
// tests which do not choose one themselves.
const EnvMajor = "HEALER_TEST_PG"

// EnvEngine names the environment variable that chooses the engine of all meshes whose
// tests choose neither an engine nor a version.
const EnvEngine = "HEALER_TEST_ENGINE"

// defaultMajor is the version that tests run on by default.
const defaultMajor = 18

// StartLimit limits the start of a server or mesh, so that a test whose server hangs
// fails by itself, before the whole run times out.
const StartLimit = 2 * time.Minute

// tailLines is how much of each server's log a failed test shows.
const tailLines = 40

// Major returns the version that tests run on: HEALER_TEST_PG, or 18, or the newest
// that a machine without 18 has.
func Major(tb testing.TB) int {
	tb.Helper()
	major, err := majorFromEnv()
	if err != nil {
		tb.Fatal(err)
	}
	return major
}

func majorFromEnv() (int, error) {
	value := os.Getenv(EnvMajor)
	if value == "" {
		return installedMajor(), nil
	}
	return strconv.Atoi(value)
}

func installedMajor() int {
	if _, err := localpg.Find(defaultMajor); err != nil && os.Getenv(EnvCI) == "" {
		if newest, err := localpg.Find(0); err == nil {
			return newest.Major
		}
	}
	return defaultMajor
}

// NeedsMajors skips a test of certain versions on a machine that has only others, as one
// without a conda client may. A machine without any server fails the test later.
func NeedsMajors(tb testing.TB, majors ...int) {
	tb.Helper()
	for _, major := range majors {
		if major == 0 || major > defaultMajor {
			continue
		}
		if _, err := localpg.Find(major); err != nil {
			if _, none := localpg.Find(0); none == nil {
				Needs(tb, "PostgreSQL "+strconv.Itoa(major), err)
			}
		}
	}
}

// EnvCI is set where a test must not skip.
const EnvCI = "CI"

// Needs skips the test if err says that something is not installed, or fails it where no test
// may skip.
func Needs(tb testing.TB, what string, err error) {
	tb.Helper()
	switch {
	case err == nil:
	case os.Getenv(EnvCI) != "":
		tb.Fatalf("a test that needs %s cannot run: %v", what, err)
	default:
		tb.Skipf("needs %s: %v", what, err)
	}
}

// extension skips the test where there is no server with the extension that the mesh
// needs; it returns false for PostgreSQL's own replication, which every server has.
func extension(tb testing.TB, engine string) bool {
	tb.Helper()
	switch engine {
	case localpg.Pglogical:
		_, err := localpg.FindPglogical()
		Needs(tb, "pglogical", err)
	case localpg.Spock:
		NeedsSpock(tb)
	default:
		return false
	}
	return true
}

// NeedsSpock skips the test unless a PostgreSQL with Spock is named: none can be installed.
// One that is named and is not there fails the test.
func NeedsSpock(tb testing.TB) {
	tb.Helper()
	_, err := localpg.FindSpock()
	switch {
	case err == nil:
	case os.Getenv(localpg.EnvSpockBinDir) != "":
		tb.Fatalf("a test that needs Spock cannot run: %v", err)
	default:
		tb.Skipf("needs Spock: %v", err)
	}
}

// Mesh starts a mesh that ends with the test. Major 0 means that of Major, and without one
// the engine is that of HEALER_TEST_ENGINE.
func Mesh(tb testing.TB, opts localpg.Options) *localpg.Mesh {
	tb.Helper()
	NeedsServers(tb)
	if opts.Engine == "" && opts.Major == 0 && len(opts.Majors) == 0 {
		opts.Engine = os.Getenv(EnvEngine)
	}
	if !extension(tb, opts.Engine) {
		NeedsMajors(tb, append([]int{opts.Major}, opts.Majors...)...)
		if opts.Major == 0 && len(opts.Majors) == 0 {
			opts.Major = Major(tb)
		}
	}
	ctx, cancel := context.WithTimeout(tb.Context(), StartLimit)
	defer cancel()
	mesh, err := localpg.StartMesh(ctx, opts)
	if err != nil {
		tb.Fatalf("a test that needs PostgreSQL %d cannot run: %v", opts.Major, err)
	}
	tb.Cleanup(func() { finish(tb, mesh.Nodes(), mesh.Close) })
	return mesh
}

// Server starts a server that ends with the test. Major 0 means that of Major.
func Server(tb testing.TB, opts localpg.ServerOptions) *localpg.Server {
	tb.Helper()
	NeedsServers(tb)
	NeedsMajors(tb, opts.Major)
	if opts.Major == 0 {
		opts.Major = Major(tb)
	}
	ctx, cancel := context.WithTimeout(tb.Context(), StartLimit)
	defer cancel()
	server, err := localpg.StartServer(ctx, opts)
	if err != nil {
		tb.Fatalf("a test that needs PostgreSQL %d cannot run: %v", opts.Major, err)
	}
	tb.Cleanup(func() { finish(tb, []*localpg.Server{server}, server.Close) })
	return server
}

// Proxy starts a fault proxy in front of upstream, a host:port, that ends with
// the test.
func Proxy(tb testing.TB, upstream string) *localpg.Proxy {
	tb.Helper()
	proxy, err := localpg.StartProxy(upstream)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(proxy.Close)
	return proxy
}

// Addr is an address on which no other test listens or connects from, until the
// test ends.
func Addr(tb testing.TB) string {
	tb.Helper()
	addr, release, err := localpg.LeaseAddr(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(release)
	return addr
}

// finish closes the servers, and first shows their logs when the test failed.
func finish(tb testing.TB, servers []*localpg.Server, closeAll func() error) {
	tb.Helper()
	dump(tb, servers)
	if err := closeAll(); err != nil {
		tb.Errorf("close: %v", err)
	}
}

func dump(tb testing.TB, servers []*localpg.Server) {
	tb.Helper()
	if !tb.Failed() {
		return
	}
	for _, s := range servers {
		tb.Logf("log of server %s:\n%s", s.Name(), s.LogTail(tailLines))
	}
}

// Eventually waits until check returns nil, and fails the test when that takes longer
// than the limit.
func Eventually(tb testing.TB, limit time.Duration, what string, check func() error) {
	tb.Helper()
	deadline := time.Now().Add(limit)
	var err error
	// The pauses grow: each check opens a session or more, on machines that are busy
	// enough.
	for pause := 20 * time.Millisecond; time.Now().Before(deadline); pause = min(pause*5/4, 250*time.Millisecond) {
		err = check()
		if err == nil {
			return
		}
		<-time.After(pause)
	}
	tb.Fatalf("%s: not within %s: %v", what, limit, err)
}
