package mesh

import (
	"healer/internal/codes"
	"healer/internal/rules/undelivered"
	"healer/postgres/engine"
	"healer/topology"
)

// Undelivered returns a fault if a slot may have changes for one of the links, and these wait for an operator.
func Undelivered(seen topology.Observation, links []engine.Pair) error {
	for _, link := range links {
		from, _ := seen.Node(link.From)
		to, _ := seen.Node(link.To)
		if why, remedy := undelivered.On(from, to); why != "" {
			return codes.New("comparison_waits").Conflict().Remedy(remedy).Errorf("no rows are repaired while %s", why)
		}
	}
	return nil
}
