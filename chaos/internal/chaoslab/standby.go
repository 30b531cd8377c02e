package chaoslab

import (
	"context"

	"healer/chaos/fault"
	"healer/internal/lab/localpg"
)

var _ fault.Primary = (*server)(nil)

func (l *Lab) startStandbys(ctx context.Context) (err error) {
	for node, kind := range l.opts.Standbys {
		o := localpg.StandbyOptions{Slots: kind != fault.Plain, First: kind == fault.Synchronized}
		l.servers[node].standby, err = l.mesh.StartStandby(ctx, node, o)
		if err != nil {
			return err
		}
	}
	return nil
}

// WaitStandbys waits until every standby could take over without a loss. Healer's own slots are Healer's matter.
func (l *Lab) WaitStandbys(ctx context.Context) error {
	for node := range l.opts.Standbys {
		if err := l.servers[node].standby.WaitCaughtUp(ctx, "^sub_"); err != nil {
			return err
		}
	}
	return nil
}

// CutStandby implements fault.Primary.
func (s *server) CutStandby() (fault.Database, bool) {
	if s.standby == nil || !s.standby.Running() {
		return nil, false
	}
	s.standby.Link.Refuse()
	return database{s.standby.Server}, true
}

// PromoteStandby implements fault.Primary. As with a virtual address, the other nodes reach it only as a primary.
func (s *server) PromoteStandby(ctx context.Context) error {
	if err := s.standby.TakeOver(ctx); err != nil {
		return err
	}
	if err := s.Promote(ctx); err != nil {
		return err
	}
	return s.accept()
}
