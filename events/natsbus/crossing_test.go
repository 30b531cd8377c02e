package natsbus

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/lab/localpg/pgtest"
)

// lineCounter counts the log lines that have a text.
type lineCounter struct {
	text string
	n    atomic.Int64
}

func (c *lineCounter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), c.text) {
		c.n.Add(1)
	}
	return len(p), nil
}

func TestDistantServersThatDialAtOnceGetTheirRoutes(t *testing.T) {
	pgtest.Exhaustive(t)
	if testing.Short() {
		t.Skip("takes twenty long round trips")
	}
	t.Parallel()
	duplicates := &lineCounter{text: "Duplicate Route"}
	log := slog.New(slog.NewTextHandler(duplicates, &slog.HandlerOptions{Level: slog.LevelDebug}))
	options := make([]ServerOptions, 2)
	for i, node := range []string{"n1", "n2"} {
		o := ServerOptions{Node: node, Cluster: "c", Client: "127.0.0.1:0", Route: pgtest.Addr(t), StoreDir: t.TempDir(), Log: log}
		far := pgtest.Proxy(t, o.Route)
		far.Delay(350 * time.Millisecond)
		o.RouteAt = far.Addr()
		options[i] = o
	}
	options[0].Routes, options[1].Routes = []string{options[1].RouteAt}, []string{options[0].RouteAt}
	servers := make([]*Server, len(options))
	check(t, parallel.Each(options, func(i int, o ServerOptions) (err error) {
		servers[i], err = StartServer(t.Context(), o)
		if err == nil {
			t.Cleanup(func() { check(t, servers[i].Shutdown(context.Background())) })
		}
		return err
	}))
	// A pool of three, and one for the system account. Each attempt that crosses makes up to four duplicates.
	const routes, mostDuplicates = 4, 20
	until(t, "both have all routes", func() bool {
		if n := duplicates.n.Load(); n > mostDuplicates {
			t.Fatalf("%d connections were closed as duplicates", n)
		}
		return servers[0].now.Load().ns.NumRoutes() == routes && servers[1].now.Load().ns.NumRoutes() == routes
	})
}
