// Package child starts processes that do not outlive this one.
package child

import (
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// Process is a child that was started.
type Process struct {
	PID int
	// Done is closed once the process has been reaped. Only then may Err and EndedAt be read.
	Done    <-chan struct{}
	Err     error
	EndedAt time.Time
}

// Start starts a command that has a Pdeathsig. That signal is bound to the thread that forked, and Go may end threads
// at any time: so one goroutine, locked to its thread, forks and waits for the end. enter, unless it is nil, prepares
// that thread, which then ends with the process.
func Start(cmd *exec.Cmd, enter func() error) (*Process, error) {
	started := make(chan error)
	done := make(chan struct{})
	p := &Process{Done: done}
	go func() {
		runtime.LockOSThread()
		if enter == nil {
			defer runtime.UnlockOSThread()
		} else if err := enter(); err != nil {
			started <- err
			return
		}
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		p.PID = cmd.Process.Pid
		started <- nil
		p.Err = cmd.Wait()
		p.EndedAt = time.Now()
		close(done)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// Running reports whether the process exists. A nil process does not.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.Done:
		return false
	default:
		return true
	}
}

// SignalGroup signals the group that the process leads, and reports whether it runs. If it does not, another process
// may have its PID by now.
func (p *Process) SignalGroup(s syscall.Signal) bool {
	if !p.Running() {
		return false
	}
	_ = syscall.Kill(-p.PID, s) // it may just have ended
	return true
}

// End signals the group, and waits until the process has ended.
func (p *Process) End(by syscall.Signal) {
	if p.SignalGroup(by) {
		<-p.Done
	}
}
