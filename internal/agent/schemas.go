package agent

import (
	"errors"
	"io/fs"
	"time"

	"healer/config"
	"healer/internal/data/migration/drift"
	"healer/topology"
)

// How often a node with write activity is checked for catalog changes: schemasReported if differences are only reported, and
// schemasHealed if they are also healed.
const (
	schemasReported = 10 * time.Second
	schemasHealed   = 2 * time.Second
)

// newSchemaWatcher creates the watcher that finds differences between the nodes' schemas. The file at path stores the known
// differences. If it is lost, the differences that exist at that time count as old ones.
func newSchemaWatcher(o *observer, path string) *drift.Watcher {
	var sight drift.Baseline
	if err := readJSON(path, &sight); err != nil && !errors.Is(err, fs.ErrNotExist) {
		sight = drift.Baseline{}
		o.log.Warn("cannot read the list of known schema differences, so those that exist now are treated as old and only healer doctor reports them", "error", err)
	}
	every := schemasReported
	if o.cfg.Schema.Heal == config.HealSchema {
		every = schemasHealed
	}
	return drift.NewWatcher(drift.Options{
		Source: drift.Source{Servers: o.servers, Local: o.cfg.Schema.Local}, Every: every, Baseline: sight, Log: o.log,
		Observation: o.view.observation,
		End:         func(node string) topology.LSN { return o.memory.ends.of(node).Flushed },
		Store: func(s drift.Baseline) {
			if err := writeJSON(path, s); err != nil {
				o.log.Warn("cannot save the list of known schema differences", "error", err)
			}
		},
	})
}
