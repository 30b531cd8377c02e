// Package localhaproxy runs a real HAProxy for benchmarks and chaos runs, as its service does: with a master that
// can be reloaded. Its workers end with the master.
package localhaproxy

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"healer/internal/lab/localnet"
)

// HAProxy is a running master with its workers.
type HAProxy struct{ *localnet.Program }

// Find returns the path of the program.
func Find() (string, error) {
	path, err := exec.LookPath("haproxy")
	if err == nil {
		return path, nil
	}
	if path, missing := exec.LookPath("/usr/sbin/haproxy"); missing == nil { // only root has that in its PATH
		return path, nil
	}
	return "", fmt.Errorf("%w: install HAProxy 2.6 or later: apt-get install haproxy", err)
}

// Start starts HAProxy on a host, or on this machine's own network if that is nil, and returns when it listens. The
// configuration and the log go into dir.
func Start(ctx context.Context, on *localnet.Host, dir, config string) (*HAProxy, error) {
	program, err := Find()
	if err != nil {
		return nil, err
	}
	if os.Geteuid() != 0 { // only root can become another user
		config = regexp.MustCompile(`(?m)^\s*(user|group|chroot) .*\n`).ReplaceAllString(config, "")
	}
	file := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, err
	}
	p, err := on.Start(filepath.Join(dir, "haproxy.log"), nil, program, "-W", "-db", "-f", file)
	if err != nil {
		return nil, err
	}
	h := &HAProxy{p}
	if err := h.awaitLoad(ctx, 1); err != nil {
		h.Kill()
		return nil, err
	}
	return h, nil
}

// Reload does what `systemctl reload haproxy` does: a new worker takes the new connections, and the old one keeps
// its sessions.
func (h *HAProxy) Reload(ctx context.Context) error {
	next := h.loads() + 1
	if err := h.Signal(syscall.SIGUSR2); err != nil {
		return fmt.Errorf("reload HAProxy: %w", err)
	}
	return h.awaitLoad(ctx, next)
}

// loads returns how often the master has started a worker.
func (h *HAProxy) loads() int { return strings.Count(h.Output(), "Loading success") }

func (h *HAProxy) awaitLoad(ctx context.Context, count int) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for h.loads() < count {
		select {
		case <-tick.C:
		case <-h.Ended():
			return fmt.Errorf("HAProxy has ended:\n%s", h.Output())
		case <-ctx.Done():
			return fmt.Errorf("HAProxy does not load its configuration: %w\n%s", context.Cause(ctx), h.Output())
		}
	}
	return nil
}
