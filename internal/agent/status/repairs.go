package status

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"healer/api"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

// listedRepairs is the maximum number of repairs in an API response.
const listedRepairs = 200

// Saved lists the rows that this agent has saved before it replaced them.
type Saved struct {
	Cluster string
	Node    string
	Gate    *repairs.Gate
}

// Repairs implements api.RepairSource.
func (s *Saved) Repairs(_ context.Context, id string) api.Repairs {
	dir := s.Gate.Store().Dir
	out := api.Repairs{
		Cluster: s.Cluster, Agent: s.Node, DataDir: filepath.Dir(dir), Repairs: []topology.Repair{},
		Held: s.Gate.Held(),
	}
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
