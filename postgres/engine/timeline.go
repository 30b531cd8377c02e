package engine

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"

	"healer/postgres"
	"healer/topology"
)

// history is a timeline history, with the server's identity at the time it was read. The identity is needed because, after a
// restart, a different timeline may have the same number.
type history struct {
	of    topology.Identity
	forks []topology.Fork
}

// history returns the LSNs at which the server left its earlier timelines. They are read once after each start of the server,
// with a replication command that any role with REPLICATION may use.
func (e *Engine) history(ctx context.Context, s *postgres.Server, id topology.Identity) ([]topology.Fork, error) {
	if id.Timeline <= 1 {
		return nil, nil
	}
	e.mu.Lock()
	h, ok := e.forks[s.Name()]
	e.mu.Unlock()
	if ok && h.of == id {
		return h.forks, nil
	}
	conn, err := s.Replication(ctx)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	file, err := pglogrepl.TimelineHistory(ctx, conn, int32(id.Timeline)) //nolint:gosec // timelines are small
	if err != nil {
		return nil, postgres.Wrap(s.Name(), err)
	}
	forks, err := parseHistory(string(file.Content))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file.FileName, err)
	}
	e.mu.Lock()
	e.forks[s.Name()] = history{of: id, forks: forks}
	e.mu.Unlock()
	return forks, nil
}

// parseHistory parses a timeline history file: lines with parent timeline, switch LSN and
// a reason, separated by white space; # begins a comment.
func parseHistory(text string) ([]topology.Fork, error) {
	var forks []topology.Fork
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 2 {
			return nil, fmt.Errorf("invalid line %q in the timeline history file: expected a timeline and an LSN", line)
		}
		tli, err := strconv.ParseUint(fields[0], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("invalid line %q in the timeline history file: it does not begin with a number", line)
		}
		lsn, err := topology.ParseLSN(fields[1])
		if err != nil {
			return nil, fmt.Errorf("line %q: %w", line, err)
		}
		forks = append(forks, topology.Fork{Timeline: uint32(tli), SwitchLSN: lsn})
	}
	return forks, nil
}
