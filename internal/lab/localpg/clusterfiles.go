package localpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// The functions below bring a node back with another identity or history, as operators do
// by restoring a backup or setting a host up again. Healer must notice that when the node
// returns.

// errRunning is returned by operations that need a server to be down.
var errRunning = errors.New("the server is running")

func (s *Server) mustBeDown() error {
	if s.Running() || len(s.family()) > 0 {
		return errRunning
	}
	return nil
}

// Save copies the data directory of a server that is down, or frozen, to a directory that
// does not exist yet: a backup for Restore. Saving a frozen server is like taking a
// snapshot of its disk.
func (s *Server) Save(to string) error {
	s.mu.Lock()
	frozen := s.frozen
	s.mu.Unlock()
	err := s.mustBeDown()
	if frozen || err == nil {
		err = cloneCluster(s.DataDir(), to)
	}
	if err != nil {
		return fmt.Errorf("save %s: %w", s.Name(), err)
	}
	return nil
}

// Restore replaces the data directory of the server, which is down, by a saved one. The
// server loses all later transactions, and writes other ones at the same LSNs.
func (s *Server) Restore(from string) error {
	if err := s.replaceData(func(data string) error { return cloneCluster(from, data) }); err != nil {
		return fmt.Errorf("restore %s: %w", s.Name(), err)
	}
	return nil
}

// Reinit replaces the server, which is down, by an empty one with another system
// identifier, like a host that was set up again under its old name. Start creates its
// database again, and nothing else.
func (s *Server) Reinit() error {
	if err := s.replaceData(s.newCluster); err != nil {
		return fmt.Errorf("reinit %s: %w", s.Name(), err)
	}
	return nil
}

// replaceData builds a data directory under another name and then renames it, so that a
// failure leaves the old one.
func (s *Server) replaceData(build func(data string) error) error {
	if err := s.mustBeDown(); err != nil {
		return err
	}
	aside := filepath.Join(s.dir, "data.new")
	if err := build(aside); err != nil {
		return errors.Join(err, os.RemoveAll(aside))
	}
	s.ClearStale()
	if err := os.RemoveAll(s.DataDir()); err != nil {
		return err
	}
	return os.Rename(aside, s.DataDir())
}

// newCluster makes an empty data directory.
func (s *Server) newCluster(data string) error { return s.clusterLike(s.host.template, data) }

// clusterLike copies a data directory, and gives the copy its own system identifier.
func (s *Server) clusterLike(from, data string) error {
	if err := cloneCluster(from, data); err != nil {
		return err
	}
	id, err := newSystemID(time.Now())
	if err != nil {
		return err
	}
	if err := setSystemID(data, id); err != nil {
		return err
	}
	return writeAccess(data, s.opts.Scram)
}

// setEpoch ages a server that has never run.
func (s *Server) setEpoch(ctx context.Context) error {
	if s.opts.Epoch == 0 {
		return nil
	}
	return s.host.cache.runOn(ctx, s.DataDir(), s.host.inst.program("pg_resetwal"), fmt.Sprintf("--epoch=%d", s.opts.Epoch))
}

// ForkTimeline restarts the server so that it continues on a new timeline, like a standby
// that was promoted.
func (s *Server) ForkTimeline(ctx context.Context) error {
	if err := s.forkTimeline(ctx); err != nil {
		return fmt.Errorf("fork the timeline of %s: %w", s.Name(), err)
	}
	return nil
}

func (s *Server) forkTimeline(ctx context.Context) error {
	if err := s.Stop(ctx, Fast); err != nil {
		return err
	}
	// Recovery from an empty archive ends at once, and the end of an archive recovery
	// always starts a new timeline.
	signal := filepath.Join(s.DataDir(), "recovery.signal")
	if err := os.WriteFile(signal, nil, 0o600); err != nil {
		return err
	}
	if err := s.host.acc.own(signal); err != nil {
		return err
	}
	s.SetConf("restore_command", "/bin/false")
	if err := s.Start(ctx); err != nil {
		return err
	}
	for { // it takes connections, read-only ones, before the recovery ends
		recovering, err := Value[bool](ctx, s, `select pg_is_in_recovery()`)
		if err != nil || !recovering {
			return err
		}
		if err := pause(ctx, poll); err != nil {
			return err
		}
	}
}
