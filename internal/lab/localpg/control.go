package localpg

import (
	"context"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"healer/internal/lab/child"
)

// killLimit limits how long a killed process may take to disappear. The kernel needs
// microseconds; a process in uninterruptible sleep needs its disk.
const killLimit = 30 * time.Second

// Stop shuts the server down and waits until all its processes have ended. Stopping a
// server that is down is no error. A frozen server is thawed first.
func (s *Server) Stop(ctx context.Context, mode StopMode) error {
	signal, ok := mode.signal()
	if !ok {
		return fmt.Errorf("stop %s: unknown mode %q", s.Name(), mode)
	}
	pm := s.postmaster()
	if pm == nil {
		return nil
	}
	s.Thaw()
	s.idle.end()
	if pm.Running() {
		_ = syscall.Kill(pm.PID, signal)
	}
	if err := s.awaitEnd(ctx, pm); err != nil {
		return fmt.Errorf("stop %s (%s): %w", s.Name(), mode, err)
	}
	return nil
}

// awaitEnd waits for the postmaster to be reaped and for the children.
func (s *Server) awaitEnd(ctx context.Context, pm *child.Process) error {
	select {
	case <-pm.Done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return until(ctx, func() bool { return len(s.family()) == 0 })
}

// Kill ends the postmaster and all its children at once, without a clean shutdown, like
// the crash of a host, except that the kernel still resets their connections. Data and
// port stay for the next Start. Killing a server that is down is no error.
func (s *Server) Kill(ctx context.Context) error {
	pm := s.postmaster()
	if pm == nil {
		return nil
	}
	if err := s.kill(ctx, pm); err != nil {
		return fmt.Errorf("kill %s: %w", s.Name(), err)
	}
	return nil
}

// kill keeps the lock, so that no other goroutine starts the server again before all its
// processes are killed.
func (s *Server) kill(ctx context.Context, pm *child.Process) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pm != pm {
		return nil // that postmaster has ended, and another one runs
	}
	if pm.Running() {
		// Once stopped, it cannot fork a child that the list of processes misses.
		if err := stopOne(ctx, pm.PID); err != nil {
			return err
		}
	}
	if err := killAll(ctx, s.host.inst.program("postgres"), s.DataDir()); err != nil {
		return err
	}
	s.frozen = false
	return s.awaitEnd(ctx, pm)
}

// killAnyway kills even when the context has ended.
func (s *Server) killAnyway(ctx context.Context, pm *child.Process) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killLimit)
	defer cancel()
	_ = s.kill(ctx, pm)
}

// KillPostmaster ends only the postmaster, as the OOM killer may. The children
// see it when they next wait for something, and end.
func (s *Server) KillPostmaster(ctx context.Context) error {
	pm := s.postmaster()
	if !pm.Running() {
		return fmt.Errorf("kill the postmaster of %s: %w", s.Name(), ErrNotRunning)
	}
	_ = syscall.Kill(pm.PID, syscall.SIGKILL)
	select {
	case <-pm.Done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("kill the postmaster of %s: %w", s.Name(), context.Cause(ctx))
	}
}

// Freeze suspends every process of the server (SIGSTOP): its connections stay open, and
// nothing answers. It returns when all have stopped. If we die meanwhile, the server
// wakes up and ends (see spawn).
func (s *Server) Freeze(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pm.Running() {
		return fmt.Errorf("freeze %s: %w", s.Name(), ErrNotRunning)
	}
	if err := stopAll(ctx, s.host.inst.program("postgres"), s.DataDir(), s.pm.PID); err != nil {
		continueAll(s.host.inst.program("postgres"), s.DataDir())
		return fmt.Errorf("freeze %s: %w", s.Name(), err)
	}
	s.frozen = true
	return nil
}

// Thaw resumes a frozen server; it does nothing to one that is not frozen.
func (s *Server) Thaw() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.frozen {
		continueAll(s.host.inst.program("postgres"), s.DataDir())
		s.frozen = false
	}
}

// Restart stops the server as mode says and starts it again.
func (s *Server) Restart(ctx context.Context, mode StopMode) error {
	if err := s.Stop(ctx, mode); err != nil {
		return err
	}
	return s.Start(ctx)
}

// SetConf changes a setting; it takes effect at the next Start, or at Reload
// where PostgreSQL allows that.
func (s *Server) SetConf(key, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conf[key] = value
}

// Reload writes the settings and signals the running server to read them. It does not
// wait until every session has done so.
func (s *Server) Reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pm.Running() {
		return fmt.Errorf("reload %s: %w", s.Name(), ErrNotRunning)
	}
	if err := s.writeConf(); err != nil {
		return fmt.Errorf("reload %s: %w", s.Name(), err)
	}
	return syscall.Kill(s.pm.PID, syscall.SIGHUP)
}

// Close kills the server, releases its port and removes its directory. It may be called
// again.
func (s *Server) Close() error { return s.close(context.Background()) }

// close works even when the context has ended.
func (s *Server) close(ctx context.Context) error {
	s.mu.Lock()
	was := s.closed
	s.closed = true
	s.mu.Unlock()
	if was {
		return nil
	}
	s.idle.end()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killLimit)
	defer cancel()
	if err := s.Kill(ctx); err != nil {
		return err // its files are in use: leave them
	}
	s.ClearStale()
	err := os.RemoveAll(s.dir)
	if s.work != nil {
		s.work.remove()
	}
	s.lease.release()
	return err
}

// Signal sends a signal to a process of this server; any other process is an error.
func (s *Server) Signal(pid int, sig syscall.Signal) error {
	if !slices.Contains(s.family(), pid) {
		return fmt.Errorf("signal process %d of %s: %w", pid, s.Name(), ErrNotRunning)
	}
	return syscall.Kill(pid, sig)
}

// Stopped reports whether a process has stopped. After SIGSTOP it does so only when it is
// next scheduled.
func (*Server) Stopped(pid int) bool { return stopped(pid) }

// Mark returns the current end of the server's log, for Logged.
func (s *Server) Mark() int64 { return s.logSize() }

// Logged returns what the server has logged since a mark, at most a megabyte.
func (s *Server) Logged(since int64) string { return s.logSince(since) }
