package agent

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"healer/api"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/saved"
	"healer/postgres"
	"healer/topology"
)

// listedRepairs is the maximum number of repairs in an API response.
const listedRepairs = 200

// savedRepairs lists and prunes the rows that this agent has saved before it replaced them.
type savedRepairs struct {
	*env
	repairs *repairs.Gate
}

// Repairs implements api.RepairSource.
func (s *savedRepairs) Repairs(_ context.Context, id string) api.Repairs {
	dir := s.repairs.Store().Dir
	out := api.Repairs{Cluster: s.cfg.Cluster, Agent: s.node, DataDir: filepath.Dir(dir), Repairs: []topology.Repair{}, Held: s.repairs.Held()}
	var one *saved.File
	var err error
	if id == "" {
		out.Repairs, err = saved.List(dir, listedRepairs)
	} else {
		one, err = saved.Open(dir, id)
		if err == nil {
			out.Repairs = append(out.Repairs, one.Repair)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		out.Problem = err.Error()
	}
	return out
}

// pruneRepairs removes saved rows whose retention has expired, once an hour until ctx ends.
func (s *savedRepairs) pruneRepairs(ctx context.Context) {
	for next := true; next; next = postgres.Pause(ctx, time.Hour) == nil {
		if err := s.repairs.Store().Prune(); err != nil {
			s.log.Warn("cannot remove the saved rows of old repairs", "error", err)
		}
	}
}
