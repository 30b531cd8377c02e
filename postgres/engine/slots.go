package engine

import (
	"context"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

const (
	plugin = "pgoutput"
	// lost is the wal_status of a slot whose WAL was removed.
	lost = "lost"
)

// CreateSeed creates the peer's seed slot, which becomes its recovery slot through Promote. An existing seed is kept, unless it
// has lost its WAL. The server first waits for all running transactions; if ctx ends before that, no slot remains.
func (e *Engine) CreateSeed(ctx context.Context, node, peer string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	name := topology.SeedSlotName(s.Database(), node, peer)
	old, ok, err := s.Slot(ctx, name)
	if err != nil || (ok && old.WALStatus != lost) {
		return err
	}
	if ok {
		if err := s.DropSlot(ctx, name, false); err != nil {
			return err
		}
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return err
	}
	if adopted, err := t.adopt(ctx, s, name); adopted || err != nil {
		return err
	}
	return ignoreExists(s.CreateSlot(ctx, name, t.plugin()))
}

// adopt creates a seed by copying the slot that the engine itself keeps for recoveries, if there is one that still has its WAL.
// Such a copy reaches further back than a new slot.
func (t nodeDialect) adopt(ctx context.Context, s *postgres.Server, seed string) (bool, error) {
	p := t.plugged()
	if p == nil {
		return false, nil
	}
	slot, ok, err := s.Slot(ctx, p.Adopts(s.Database()))
	if err != nil || !ok || slot.Plugin == "" || slot.Restart == 0 || slot.Confirmed == 0 || slot.WALStatus == lost {
		return false, err
	}
	return true, ignoreExists(s.CopySlot(ctx, slot.Name, seed, p.Plugin()))
}

// Promote copies the peer's seed to the recovery slot's name, unless that exists and is
// not lost, and drops the seed. The copy is durable before the seed is dropped, so
// Promote can be repeated at any point.
func (e *Engine) Promote(ctx context.Context, node, peer string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	name := topology.RecoverySlotName(s.Database(), node, peer)
	seed := topology.SeedSlotName(s.Database(), node, peer)
	old, ok, err := s.Slot(ctx, name)
	if err != nil {
		return err
	}
	if ok && old.WALStatus == lost {
		if err := s.DropSlot(ctx, name, false); err != nil {
			return err
		}
		ok = false
	}
	if !ok {
		t, err := e.dialectOf(ctx, s)
		if err != nil {
			return err
		}
		if err := ignoreExists(s.CopySlot(ctx, seed, name, t.plugin())); err != nil {
			return err
		}
	}
	return s.DropSlot(ctx, seed, false)
}

// CloneSlot copies a recovery slot for use in one recovery, with the engine's output plugin. An existing clone is kept if it
// retains everything that a new copy would. If it is ahead of the recovery slot, an earlier recovery or a person has advanced
// it, and it is recreated. If the recovery slot no longer exists, the clone is kept, and the replay will detect whether it has
// the whole gap. CloneSlot fails with "slot_lost" if the clone's WAL has been removed.
func (e *Engine) CloneSlot(ctx context.Context, node, src, dst string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	if e.slotNames(node)[dst].Kind != topology.SlotClone {
		return notOurs(node, dst, "clone")
	}
	old, ok, err := s.Slot(ctx, dst)
	if err != nil {
		return err
	}
	if ok {
		from, has, err := s.Slot(ctx, src)
		switch {
		case err != nil:
			return err
		case has && from.WALStatus != lost && from.Confirmed != 0 && (old.WALStatus == lost || old.Confirmed > from.Confirmed):
			if err := s.DropSlot(ctx, dst, true); err != nil {
				return err
			}
		case old.WALStatus == lost:
			return slotLost(node, dst)
		default:
			return nil
		}
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return err
	}
	err = ignoreExists(s.CopySlot(ctx, src, dst, t.plugin()))
	if postgres.Is(err, "55000") {
		if from, ok, lookErr := s.Slot(ctx, src); lookErr == nil && ok && from.WALStatus == lost {
			return slotLost(node, src)
		}
	}
	return err
}

// AdvanceSlot advances a recovery slot, history slot, seed or clone to lsn, and returns its new position. It never moves a slot
// backwards, and refuses slots that do not have one of Healer's names.
func (e *Engine) AdvanceSlot(ctx context.Context, node, name string, lsn topology.LSN) (topology.LSN, error) {
	s, err := e.server(node)
	if err != nil {
		return 0, err
	}
	if _, ours := e.slotNames(node)[name]; !ours {
		return 0, notOurs(node, name, "advance")
	}
	return s.AdvanceSlot(ctx, name, lsn)
}

// DropSlot drops a recovery slot, history slot, seed or clone. A missing slot is not an error. If one of Healer's sessions is
// still streaming a clone, it is terminated. Slots with other names are refused ("not_ours").
func (e *Engine) DropSlot(ctx context.Context, node, name string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	slot, ours := e.slotNames(node)[name]
	if !ours {
		return notOurs(node, name, "drop")
	}
	return s.DropSlot(ctx, name, slot.Kind == topology.SlotClone)
}

// StandbySnapshot logs a snapshot of the running transactions on the node, so that slots can advance their restart_lsn. Before
// PostgreSQL 16 it does nothing: there only the server itself can log one, every 15 seconds while there are writes.
func (e *Engine) StandbySnapshot(ctx context.Context, node string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.version < 160000 {
		return err
	}
	return s.StandbySnapshot(ctx)
}

// ignoreExists ignores the error that the slot already exists, which means that another agent was faster.
func ignoreExists(err error) error {
	if postgres.Is(err, "42710") {
		return nil
	}
	return err
}

func notOurs(node, name, verb string) error {
	return codes.New("not_ours").On(node).Errorf("refusing to %s replication slot %q: "+
		"it is not a slot that Healer manages, so use the tool that created it", verb, name)
}

func slotLost(node, name string) error {
	return codes.New("slot_lost").On(node).
		Remedy("healer status shows which node needed that WAL, and how to rebuild it; to prevent this, "+
			"raise max_slot_wal_keep_size or set it to -1").
		Errorf("the WAL that replication slot %q needs has been removed", name)
}
