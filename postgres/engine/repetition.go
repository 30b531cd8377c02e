package engine

import (
	"context"
	"encoding/json"

	"healer/postgres"
	"healer/topology"
)

// repeater is a Plugged dialect that can find the transactions that a subscription receives again after a crash.
type repeater interface {
	Plugged
	Repetition() (bound, commits, advance string)
}

// passRepeated moves a subscription without a worker past the transactions in its provider's slot that the node has
// committed already, as its commit timestamps prove. The crash itself causes all rows to be compared.
func (e *Engine) passRepeated(ctx context.Context, s *postgres.Server, t nodeDialect, sub Subscription) error {
	d, repeats := t.Dialect.(repeater)
	if !repeats {
		return nil
	}
	boundSQL, commitsSQL, passSQL := d.Repetition()
	var bound topology.LSN
	if err := s.JSON(ctx, &bound, boundSQL, int64(sub.ID)); err != nil || bound == 0 {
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
	if err := provider.Peek(ctx, &commits, commitsSQL, sub.Slot, options, bound.String()); err != nil {
		return err
	}
	var moved bool
	if err := s.JSON(ctx, &moved, passSQL, int64(sub.ID), string(commits)); err != nil || !moved {
		return err
	}
	e.log.Warn("skipped transactions that were applied before a crash", "node", s.Name(), "subscription", sub.Name)
	return nil
}
