package wal

import (
	"crypto/tls"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// With TLS every read is small. A pause after each would limit a stream to some hundred messages a second.
func TestNoPauseAfterEachRecord(t *testing.T) {
	t.Parallel()
	config, err := pgconn.ParseConfig("host=127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		plain, other := net.Pipe()
		defer func() { _, _ = plain.Close(), other.Close() }()
		for socket, want := range map[net.Conn]time.Duration{plain: readPause, tls.Client(plain, new(tls.Config)): 0} {
			conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: socket, Config: config})
			if err != nil {
				t.Fatal(err)
			}
			r, began := &receiver{from: &walsender{conn: conn}, taken: 100}, time.Now()
			if err := r.beforeRead(t.Context()); err != nil || time.Since(began) != want {
				t.Errorf("%T: a pause of %s, want %s; %v", socket, time.Since(began), want, err)
			}
		}
	})
}

// An applier that is slow but never stops must not get the stream ended by wal_sender_timeout.
func TestStatusUpdatesWhileTheApplierIsSlow(t *testing.T) {
	t.Parallel()
	config, err := pgconn.ParseConfig("host=127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: client, Config: config})
		if err != nil {
			t.Fatal(err)
		}
		longest := make(chan time.Duration)
		go func() {
			var silence time.Duration
			for last, err := time.Now(), error(nil); err == nil; last = time.Now() {
				_, err = server.Read(make([]byte, 100))
				silence = max(silence, time.Since(last))
			}
			longest <- silence
		}()
		r := &receiver{from: &walsender{conn: conn, chunks: make(chan chunk)}, lastStatus: time.Now()}
		for range 100 {
			time.AfterFunc(keepaliveAfter/2, func() { <-r.from.chunks })
			if err := r.handOver(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		_ = client.Close()
		if got := <-longest; got > 2*keepaliveAfter {
			t.Errorf("the server has heard nothing for %s", got)
		}
	})
}
