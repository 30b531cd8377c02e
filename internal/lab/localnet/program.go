package localnet

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"healer/internal/lab/child"
)

// Program is a process on a host.
type Program struct {
	// Log is the file that has its output.
	Log string

	cmd   *exec.Cmd
	ended <-chan struct{}
}

// Start starts a program in the directory of its log, and in a process group of its own. It dies with this
// process. A nil host means this process's own network, a nil credential its user.
func (h *Host) Start(log string, as *syscall.Credential, name string, args ...string) (*Program, error) {
	out, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }()
	cmd, dir := exec.Command(name, args...), filepath.Dir(log) //nolint:noctx // Kill ends it
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = dir, out, out, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "LANG=C.UTF-8"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as, Setpgid: true, Pdeathsig: syscall.SIGKILL}
	p, err := child.Start(cmd, h.Enter)
	if err != nil {
		return nil, err
	}
	return &Program{Log: log, cmd: cmd, ended: p.Done}, nil
}

// Signal sends a signal to the process, and not to its children.
func (p *Program) Signal(s syscall.Signal) error { return p.cmd.Process.Signal(s) }

// Ended is closed when the process has ended.
func (p *Program) Ended() <-chan struct{} { return p.ended }

// Kill kills the process, if it runs, and waits for its end.
func (p *Program) Kill() {
	_ = p.cmd.Process.Kill() // it may have ended
	<-p.ended
}

// Output returns what the program has printed, as far as that can be read.
func (p *Program) Output() string {
	b, _ := os.ReadFile(p.Log)
	return string(b)
}
