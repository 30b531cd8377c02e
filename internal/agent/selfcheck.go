package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/file/disk"
	"healer/postgres"
	"healer/topology"
)

// How often an agent tests a new login to each server, and a write to its disk. A failed check is repeated after recheckAfter.
const (
	loginEvery   = 30 * time.Second
	diskEvery    = 10 * time.Second
	recheckAfter = 5 * time.Second
)

// selfChecks collects problems that would keep this agent from acting in an incident, but that go unnoticed while it only
// observes.
type selfChecks struct {
	mu    sync.Mutex
	found map[string]topology.Finding
}

// set records the result of a check, which is the zero Finding if it has passed. It reports whether the result's code has
// changed.
func (c *selfChecks) set(check string, f topology.Finding) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.found == nil {
		c.found = map[string]topology.Finding{}
	}
	changed = c.found[check].Code != f.Code
	c.found[check] = f
	return changed
}

func (c *selfChecks) findings() (out []topology.Finding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, check := range slices.Sorted(maps.Keys(c.found)) {
		if f := c.found[check]; f.Code != "" {
			out = append(out, f)
		}
	}
	return out
}

// start starts a loop for each check, so that one that hangs delays no other.
func (c *selfChecks) start(ctx context.Context, e *env, dataDir string) {
	repeat := func(name string, every time.Duration, check func() topology.Finding) {
		for pause := every; postgres.Pause(ctx, pause) == nil; {
			f := check()
			pause = every
			if f.Code != "" {
				pause = recheckAfter
			}
			if c.set(name, f) && f.Code != "" {
				e.log.Error(f.Detail, "remedy", f.Remedy)
			}
		}
	}
	e.background.Go(func() { repeat("disk", diskEvery, func() topology.Finding { return checkDisk(e.node, dataDir) }) })
	for name, s := range e.servers {
		e.background.Go(func() {
			repeat("login "+name, loginEvery, func() topology.Finding { return checkLogin(ctx, e.node, s) })
		})
	}
}

func checkDisk(agent, dir string) topology.Finding {
	err := disk.Writable(dir)
	if err == nil {
		return topology.Finding{}
	}
	return topology.Finding{
		Code: "agent_disk", Detail: fmt.Sprintf("the agent of %s cannot write to %s: %v", agent, dir, err),
		Remedy: "free space on that disk, or make the directory writable; the agent does not need a restart",
	}
}

// checkLogin opens a new session, as a recovery would. Existing sessions prove nothing, because they survive a password change.
// It ignores a server that is down or busy, which the detector reports.
func checkLogin(ctx context.Context, agent string, s *postgres.Server) topology.Finding {
	ctx, cancel := context.WithTimeout(ctx, loginEvery)
	defer cancel()
	conn, err := s.Session(ctx)
	if err == nil {
		postgres.Hangup(conn)
		return topology.Finding{}
	}
	f, known := errors.AsType[*topology.Fault](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if !known || f.Class != topology.Permanent && !untrusted {
		return topology.Finding{}
	}
	return topology.Finding{
		Code: "agent_login",
		Detail: fmt.Sprintf("the agent of %s cannot log in to %s with a new connection, which it would need for a recovery: %s",
			agent, s.Name(), strings.Join(strings.Fields(f.Err.Error()), " ")),
		Remedy: "correct the password file or certificates on the agent's host, or the role and pg_hba.conf on " + s.Name() +
			"; restart the agent only if you change the dsn itself",
	}
}
