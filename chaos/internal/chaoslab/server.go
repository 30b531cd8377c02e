package chaoslab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/fault"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// server is a PostgreSQL server behind proxies. While it is down, the proxies refuse
// connections, as a real server's host does.
type server struct {
	*localpg.Server
	lab     *Lab
	standby *localpg.Standby // nil if it has none

	mu     sync.Mutex
	reopen []func() error // ends the refusal of each proxy
}

var _ fault.Server = (*server)(nil)

// refuse makes every proxy of the server refuse connections.
func (s *server) refuse() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reopen != nil {
		return
	}
	for _, ways := range []map[pair]*wire{s.lab.sql, s.lab.repl} {
		for p, w := range ways {
			if ways[p] == s.lab.sql[p] && p.to != s.Name() || ways[p] == s.lab.repl[p] && p.from != s.Name() {
				continue
			}
			if undo, err := w.Bend(fault.Bend{Refuse: true}); err == nil {
				s.reopen = append(s.reopen, undo)
			}
		}
	}
}

func (s *server) accept() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, undo := range s.reopen {
		errs = append(errs, undo())
	}
	s.reopen = nil
	return errors.Join(errs...)
}

// Kill implements fault.Server.
func (s *server) Kill(ctx context.Context) error {
	err := s.Server.Kill(ctx)
	s.refuse()
	return err
}

// KillPostmaster implements fault.Server.
func (s *server) KillPostmaster(ctx context.Context) error {
	err := s.Server.KillPostmaster(ctx)
	s.refuse()
	return err
}

// Stop implements fault.Server. A fast shutdown waits for a subscriber whose link is cut,
// a smart one also for clients: after a while it becomes an immediate one, as an operator would do.
func (s *server) Stop(ctx context.Context, mode string) error {
	limit := stopLimit
	if localpg.StopMode(mode) == localpg.Smart {
		limit = smartLimit
	}
	patient, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := s.Server.Stop(patient, localpg.StopMode(mode))
	if err != nil && ctx.Err() == nil {
		err = s.Server.Stop(ctx, localpg.Immediate)
	}
	s.refuse()
	return err
}

const stopLimit, smartLimit = 3 * time.Second, 6 * time.Second

// Start implements fault.Server.
func (s *server) Start(ctx context.Context) error {
	if err := s.accept(); err != nil {
		return err
	}
	if s.Running() {
		return nil
	}
	return s.Server.Start(ctx)
}

// Recovering implements fault.Server.
func (s *server) Recovering(mark int64) bool {
	log := s.Logged(mark)
	return strings.Contains(log, "automatic recovery in progress") && !strings.Contains(log, "ready to accept connections")
}

// Save implements fault.Server.
func (s *server) Save(name string) error {
	to := filepath.Join(s.lab.opts.Dir, name+"-"+s.Name())
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return s.Server.Save(to)
}

// Restore implements fault.Server.
func (s *server) Restore(name string) error {
	return s.Server.Restore(filepath.Join(s.lab.opts.Dir, name+"-"+s.Name()))
}

// database runs SQL on a server, without a proxy.
type database struct{ on *localpg.Server }

// Exec implements fault.Database.
func (d database) Exec(ctx context.Context, sql string) error {
	_, err := d.on.Exec(ctx, sql)
	return err
}

// Texts implements fault.Database.
func (d database) Texts(ctx context.Context, sql string) ([]string, error) {
	return localpg.Rows(ctx, d.on, pgx.RowTo[string], sql)
}

// agent is an agent whose clock can be made wrong.
type agent struct {
	*localcluster.Agent
	lab  *Lab
	node string
}

var _ fault.Agent = agent{}

// Stop implements fault.Agent.
func (a agent) Stop(ctx context.Context) error {
	ended := make(chan struct{})
	go func() { a.Agent.Stop(); close(ended) }()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("the agent of %s does not end: %w", a.node, context.Cause(ctx))
	}
}

// Clock implements fault.Agent: the date of an answer of its HTTP server.
func (a agent) Clock(ctx context.Context) (time.Time, error) {
	res, err := a.lab.get(ctx, a.node, "/livez")
	if err != nil {
		return time.Time{}, err
	}
	_ = res.Body.Close()
	return time.Parse(time.RFC1123, res.Header.Get("Date"))
}

// StepClock implements fault.Agent.
func (a agent) StepClock(offset time.Duration) error {
	pid := a.PID()
	if pid == 0 {
		return fmt.Errorf("the agent of %s does not run", a.node)
	}
	defer a.Thaw()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for {
		if err := a.Freeze(ctx); err != nil {
			return err
		}
		busy, err := setClock(pid, offset)
		if err == nil && !busy {
			return nil
		}
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		a.Thaw() // a thread was reading the clock: try again later
	}
}
