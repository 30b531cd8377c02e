package engine

import (
	"context"
	"encoding/json"

	"healer/postgres"
	"healer/postgres/internal/repeats"
	"healer/topology"
)

// passRepeated moves a subscription without a worker past the transactions in its provider's slot that the node has
// committed already, as its commit timestamps prove. The crash itself causes all rows to be compared.
func (e *Engine) passRepeated(ctx context.Context, s *postgres.Server, t nodeDialect, sub Subscription) error {
	d, plugged := t.Dialect.(Plugged)
	if !plugged || d.Extension() != "spock" {
		return nil
	}
	var bound topology.LSN
	if err := s.JSON(ctx, &bound, repeats.Bound, int64(sub.ID)); err != nil || bound == 0 {
		return err
	}
	if fenced, _, err := disabledByHealer(ctx, s, sub.ID); err != nil || fenced {
		return err
	}
	provider, err := e.server(e.providers.of(s.Name(), sub))
	if err != nil {
		return err
	}
	reading, err := t.readFormatInfo(ctx, provider)
	if err != nil {
		return err
	}
	options, err := d.CountOptions(reading, nil)
	if err != nil {
		return err
	}
	var commits json.RawMessage
	if err := provider.Peek(ctx, &commits, repeats.Commits, sub.Slot, options, bound.String()); err != nil {
		return err
	}
	var moved bool
	if err := s.JSON(ctx, &moved, repeats.Advance, int64(sub.ID), string(commits)); err != nil || !moved {
		return err
	}
	e.log.Warn("skipped transactions that were applied before a crash", "node", s.Name(), "subscription", sub.Name)
	return nil
}
