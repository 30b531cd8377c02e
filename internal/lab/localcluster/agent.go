package localcluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/lab/child"
	"healer/internal/lab/localpg"
)

// Agent is the agent process of one node, which can be killed and started again.
type Agent struct {
	// Program is the healer binary that the next Start runs.
	Program string

	node  string
	file  string // its configuration
	dir   string // has its log and its data directory
	env   []string
	enter func(node string) error // prepares the thread that starts it; may be nil

	mu   sync.Mutex
	last *child.Process // nil before the first start
}

// Log returns the path of the agent's log.
func (a *Agent) Log() string { return filepath.Join(a.dir, a.node+".log") }

// DataDir returns the path of its data directory.
func (a *Agent) DataDir() string { return filepath.Join(a.dir, a.node) }

// Start starts the process in a group of its own, so that Ctrl-C at a terminal reaches
// only the caller, which then ends the agents.
//
// If the caller dies without doing so, the kernel kills the agent.
func (a *Agent) Start() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last.Running() {
		return fmt.Errorf("the agent of %s runs already", a.node)
	}
	log, err := os.OpenFile(a.Log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	args := []string{"agent", "--config", a.file, "--node", a.node, "--data-dir", a.DataDir()}
	cmd := exec.Command(a.Program, args...) //nolint:noctx // it outlives every context but the run's
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(os.Environ(), a.env...)
	// Linux shares the cores by session, so in one session all agents together would get as much as one PostgreSQL
	// backend.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	var enter func() error
	if a.enter != nil {
		enter = func() error { return a.enter(a.node) }
	}
	started, err := child.Start(cmd, enter)
	if err != nil {
		return fmt.Errorf("agent of %s: %w", a.node, err)
	}
	a.last = started
	return nil
}

func (a *Agent) process() *child.Process {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

// Running reports whether the process exists.
func (a *Agent) Running() bool { return a.process().Running() }

// Ended returns an error when the process has ended by itself, with the end of its log,
// which says why.
func (a *Agent) Ended() error {
	p := a.process()
	switch {
	case p == nil:
		return fmt.Errorf("the agent of %s was never started", a.node)
	case p.Running():
		return nil
	}
	return fmt.Errorf("the agent of %s has ended (%w); its log ends with:\n%s", a.node, p.Err, a.Tail(10))
}

// EndedAt returns when the process has ended, or the zero time if it has not.
func (a *Agent) EndedAt() time.Time {
	if p := a.process(); p != nil && !p.Running() {
		return p.EndedAt
	}
	return time.Time{}
}

// Kill ends the process as a crash does, if it runs.
func (a *Agent) Kill() { a.process().End(syscall.SIGKILL) }

// Stop ends the process with SIGTERM, as a service manager does, and waits until it has
// ended.
func (a *Agent) Stop() { a.process().End(syscall.SIGTERM) }

// Freeze stops the process: its connections stay, and it sends nothing. It returns when
// the kernel reports it as stopped.
func (a *Agent) Freeze(ctx context.Context) error {
	p := a.process()
	if !p.SignalGroup(syscall.SIGSTOP) {
		return fmt.Errorf("the agent of %s does not run", a.node)
	}
	for localpg.ProcessState(p.PID) != 'T' {
		if !beat.Sleep(ctx, time.Millisecond) {
			return fmt.Errorf("the agent of %s does not stop: %w", a.node, context.Cause(ctx))
		}
	}
	return nil
}

// Thaw resumes a frozen process.
func (a *Agent) Thaw() { a.process().SignalGroup(syscall.SIGCONT) }

// PID returns the process id, or 0 when it does not run.
func (a *Agent) PID() int {
	if p := a.process(); p.Running() {
		return p.PID
	}
	return 0
}

// Tail returns the last lines of the log without those of the embedded NATS server, or the first
// lines of a crash.
func (a *Agent) Tail(lines int) string {
	b, err := os.ReadFile(a.Log())
	if err != nil {
		return err.Error()
	}
	own := slices.DeleteFunc(strings.Split(strings.TrimRight(string(b), "\n"), "\n"), func(line string) bool {
		return strings.Contains(line, "component=nats-server")
	})
	crash := slices.IndexFunc(own, func(line string) bool {
		return strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") || strings.HasPrefix(line, "runtime: ")
	})
	if crash >= 0 {
		return strings.Join(own[crash:min(len(own), crash+lines)], "\n")
	}
	return strings.Join(own[max(0, len(own)-lines):], "\n")
}
