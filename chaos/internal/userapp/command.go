package userapp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/lab/child"
)

// ErrCommand marks an error that is due to the user's command, and not to the cluster.
var ErrCommand = errors.New("nothing was tested")

const (
	// graceTime is how long a command has from SIGTERM to SIGKILL.
	graceTime = 3 * time.Second
	// shownBytes and shownLines limit the output in an error.
	shownBytes, shownLines = 4096, 15
)

// Node is a server as the commands see it.
type Node struct {
	Name string
	URL  *url.URL
	// BinDir has its psql and pgbench, for a machine without any.
	BinDir string
}

// environment leaves out the user's own PG variables: PGHOSTADDR or PGSERVICE could lead to a real database.
func (n Node) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "PG") && !strings.HasPrefix(v, "PGOPTIONS=")
	})
	password, _ := n.URL.User.Password()
	return append(env,
		"PGHOST="+n.URL.Hostname(), "PGPORT="+n.URL.Port(), "PGDATABASE="+strings.TrimPrefix(n.URL.Path, "/"),
		"PGUSER="+n.URL.User.Username(), "PGPASSWORD="+password, "PGSSLMODE=disable",
		"DATABASE_URL="+n.URL.String(), "HEALER_NODE="+n.Name, "PATH="+os.Getenv("PATH")+":"+n.BinDir)
}

// run runs a shell command until it or ctx ends, and then kills what is left of its process group. The output is added
// to the file log. The error has its last lines.
func (n Node) run(ctx context.Context, command, log string) error {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = out.Close() }() // only the command has written
	earlier, err := out.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	cmd := exec.Command("/bin/sh", "-c", command) //nolint:noctx // ctx ends the whole group, below
	cmd.Env, cmd.Stdout, cmd.Stderr = n.environment(), out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	p, err := child.Start(cmd, nil)
	if err != nil {
		return err
	}
	select {
	case <-p.Done:
		err = p.Err
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	endGroup(ctx, p)
	if err != nil {
		return fmt.Errorf("%w%s", err, lastLines(out, earlier))
	}
	return nil
}

// endGroup also works when the leader has ended: the kernel gives a group's ID to nobody while it has members.
func endGroup(ctx context.Context, p *child.Process) {
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), graceTime)
	defer cancel()
	for err := syscall.Kill(-p.PID, syscall.SIGTERM); err == nil; err = syscall.Kill(-p.PID, 0) {
		if !beat.Sleep(grace, 10*time.Millisecond) {
			_ = syscall.Kill(-p.PID, syscall.SIGKILL) // it may just have ended
			break
		}
	}
	<-p.Done
}

// lastLines returns the end of what a file has beyond an offset, for an error.
func lastLines(f *os.File, from int64) string {
	size, _ := f.Seek(0, io.SeekEnd)
	from = max(from, size-shownBytes)
	text, _ := io.ReadAll(io.NewSectionReader(f, from, size-from)) // what could be read is better than nothing
	return Quote(string(text))
}

// Quote returns the last lines of a command's output, each indented on a line of its own.
func Quote(output string) string {
	output = strings.TrimSpace(strings.ToValidUTF8(output, "?"))
	if output == "" {
		return "; it has printed nothing"
	}
	lines := strings.Split(output, "\n")
	return "\n    | " + strings.Join(lines[max(0, len(lines)-shownLines):], "\n    | ")
}
