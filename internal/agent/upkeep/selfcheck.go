package upkeep

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"strings"

	"healer/internal/agent/periodic"
	"healer/internal/codes"
	"healer/internal/data/server/access"
	"healer/internal/file/disk"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// GuardLocks keeps other roles from holding up plans by taking Healer's advisory locks on a server.
func GuardLocks(ctx context.Context, w planner.World, s *postgres.Server) error {
	found, err := access.ForeignLockHolders(ctx, s, w.Observation.Names(), w.Orders.Policy.Mode == planner.ModeAuto)
	if len(found) == 0 && Troubled(w.Observation) {
		return cmp.Or(err, periodic.ErrUnsettled) // a plan may need the locks at any moment
	}
	if len(found) == 0 {
		return err
	}
	h := found[0]
	f := codes.New("lock_taken").Remedyf("on %s: SELECT pg_terminate_backend(%d)", s.Name(), h.PID).
		Findingf("process %d of role %s on %s has taken an advisory lock that Healer needs for recoveries",
			h.PID, h.Role, s.Name())
	if h.Ended {
		f.Remedy = "Healer has terminated the session. If it keeps coming back, run on " + s.Name() +
			": ALTER ROLE " + h.Role + " NOLOGIN"
	}
	return periodic.Found(f)
}

// CheckDisk tests whether the agent could write to its data directory in an incident.
func CheckDisk(agent, dir string) error {
	err := disk.Writable(dir)
	if err == nil {
		return nil
	}
	return periodic.Found(codes.New("agent_disk").Findingf("the agent of %s cannot write to %s: %v", agent, dir, err))
}

// CheckLogin opens a new session, as a recovery would. Existing sessions prove nothing, because they survive a password
// change. It ignores a server that is down or busy, which the detector reports.
func CheckLogin(ctx context.Context, agent string, s *postgres.Server) error {
	conn, err := s.Session(ctx)
	if err == nil {
		postgres.Hangup(conn)
		return nil
	}
	f, known := errors.AsType[*topology.Fault](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if !known || f.Class != topology.Permanent && !untrusted {
		return nil
	}
	return periodic.Found(codes.New("agent_login").
		Remedyf("correct the password file or certificates on the agent's host, or the role and pg_hba.conf on %s; "+
			"restart the agent only if you change the dsn itself", s.Name()).
		Findingf("the agent of %s cannot log in to %s with a new connection, which it would need for a recovery: %s",
			agent, s.Name(), strings.Join(strings.Fields(f.Err.Error()), " ")))
}
