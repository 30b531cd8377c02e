package clustertest

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"healer/events"
	"healer/internal/agent/tracing"
)

// traces is a collector that keeps the OpenTelemetry traces that it gets.
type traces struct {
	tracing.Settings

	mu     sync.Mutex
	bodies []string
}

func collectTraces(t *testing.T) *traces {
	c := &traces{}
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			return // a stopping agent breaks the connection
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.bodies = append(c.bodies, string(b))
	}))
	t.Cleanup(s.Close)
	c.URL, c.Service, c.Headers = s.URL, "healer", http.Header{}
	return c
}

// has reports whether a recovery with that step has arrived.
func (c *traces) has(recovery, step string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.bodies {
		if strings.Contains(b, events.TraceID(recovery)) && strings.Contains(b, step) {
			return true
		}
	}
	return false
}
