package schemasync

import (
	"log/slog"
	"time"

	"healer/config"
	"healer/internal/agent/datadir"
	"healer/internal/data/migration/drift"
)

// How often a node with write activity is checked for catalog changes: schemasReported if differences are only
// reported, and schemasHealed if they are also healed.
const (
	schemasReported = 10 * time.Second
	schemasHealed   = 2 * time.Second
)

// deploymentTakes is for how long a series of migrations is left to the event triggers that record it.
const deploymentTakes = time.Minute

// NewWatcher creates the watcher that finds differences between the nodes' schemas. The file at path stores the known
// differences. If it is lost, the differences that exist at that time count as old ones.
func NewWatcher(o drift.Options, c config.Schema, path string, log *slog.Logger) *drift.Watcher {
	if err := datadir.ReadJSON(path, &o.Baseline); err != nil {
		o.Baseline = drift.Baseline{}
		log.Warn("cannot read the list of known schema differences, "+
			"so those that exist now are treated as old and only healer doctor reports them", "error", err)
	}
	o.Every = schemasReported
	if c.Heal == config.HealSchema {
		o.Every = schemasHealed
	}
	if c.Triggers {
		o.Settle = deploymentTakes
	}
	o.Local = c.Local
	o.Store = func(s drift.Baseline) {
		if err := datadir.WriteJSON(path, s); err != nil {
			log.Warn("cannot save the list of known schema differences", "error", err)
		}
	}
	return drift.NewWatcher(o)
}
