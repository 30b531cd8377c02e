//go:build unix

package idle

import (
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns a session, and the server's end of its socket.
func connect(t *testing.T) (*pgconn.PgConn, net.Conn) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	must(t, err)
	server, err := listener.Accept()
	must(t, err)
	t.Cleanup(func() {
		_ = client.Close()
		_ = server.Close()
	})
	config, err := pgconn.ParseConfig("")
	must(t, err)
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: client, Config: config})
	must(t, err)
	return conn, server
}

func TestSessionIsKeptOnlyWhileThereIsRoomTimeAndAServer(t *testing.T) {
	t.Parallel()
	closed := make(chan *pgconn.PgConn, 1)
	s := &Sessions{For: time.Hour, Most: 1, Hangup: func(c *pgconn.PgConn) { closed <- c }}
	first, server := connect(t)
	second, _ := connect(t)

	expect := func(what string, got, want *pgconn.PgConn) {
		t.Helper()
		if got != want {
			t.Fatalf("%s: got %p, want %p", what, got, want)
		}
	}

	s.Put(first)
	s.Put(second)
	expect("closed for lack of room", <-closed, second)
	expect("taken", s.Take(), first)
	expect("taken again", s.Take(), nil)

	s.Put(first)
	must(t, server.Close())
	_, _ = first.Conn().Read(make([]byte, 1)) // until the end of the stream has arrived
	expect("taken without a server", s.Take(), nil)
	expect("closed without a server", <-closed, first)

	s.For = time.Millisecond
	s.Put(second)
	expect("closed in time", <-closed, second)

	s.For = time.Hour
	s.Put(second)
	s.Close()
	expect("closed with the set", <-closed, second)
	s.Put(first)
	expect("closed afterwards", <-closed, first)
}
