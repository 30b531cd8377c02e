package main

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"sync/atomic"
	"syscall"

	"healer/internal/lab/child"
	"healer/internal/lab/localnet"
)

// process is a child that can be killed, frozen and started again.
type process struct {
	program string
	args    []string
	// host is the network in which it runs; nil means this process's own.
	host *localnet.Host
	// lines is called with each line of its output.
	lines func(line []byte)

	last atomic.Pointer[child.Process]
}

func (p *process) start() error {
	out, in := io.Pipe()
	cmd := exec.Command(p.program, p.args...) //nolint:noctx // it outlives every context but the run's
	cmd.Stdout, cmd.Stderr = in, in
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	started, err := child.Start(cmd, p.host.Enter)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.program, err)
	}
	p.last.Store(started)
	go func() {
		<-started.Done
		_ = in.Close()
	}()
	go func() {
		in := bufio.NewReaderSize(out, 1<<16)
		for {
			line, err := in.ReadBytes('\n')
			if err != nil {
				_, _ = io.Copy(io.Discard, out)
				return
			}
			if p.lines != nil {
				p.lines(line)
			}
		}
	}()
	return nil
}

func (p *process) kill()   { p.last.Load().End(syscall.SIGKILL) }
func (p *process) freeze() { p.last.Load().SignalGroup(syscall.SIGSTOP) }
func (p *process) thaw()   { p.last.Load().SignalGroup(syscall.SIGCONT) }
