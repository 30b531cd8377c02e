package engine

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// trailSQL relies on its arguments being evaluated in order: 'flushed' is read before 'at', so the two form a
// valid topology.Milestone.
const trailSQL = `SELECT jsonb_build_object('slots', ` + postgres.SlotsJSON + `, 'marks', ` + postgres.MarksJSON + `,
	'started', ` + startedAtSQL + `, 'keep', pg_size_bytes(current_setting('max_slot_wal_keep_size')),
	'free', current_setting('max_replication_slots')::int - ` + lastingSlots + `,
	'unshared', (SELECT jsonb_agg(slot_name) FROM pg_replication_slots s WHERE NOT temporary AND NOT ` + postgres.IsFailover + `
		AND EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary)),
	'limit', coalesce((SELECT coalesce(` + postgres.FailoverLimit + `, 'FFFFFFFF/FFFFFFFF')
		FROM pg_replication_slots s WHERE slot_name = $1 AND ` + postgres.IsFailover + `), '0/0'),
	'replayed', coalesce(pg_last_wal_replay_lsn(), '0/0'),
	'oldest', (SELECT backend_xid::text::bigint FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY age(backend_xid) DESC LIMIT 1),
	'flushed', pg_current_wal_flush_lsn(), 'at', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)`

// lastingSlots counts the server's slots without the temporary ones, which come and go.
const lastingSlots = `(SELECT count(*) FROM pg_replication_slots WHERE ` + postgres.Kept + `)`

// Trail reads how much of its WAL the node retains for Healer, and in which slots. It fails on a standby.
func (e *Engine) Trail(ctx context.Context, node string) (topology.Trail, error) {
	s, d, err := e.at(ctx, node)
	if err != nil {
		return topology.Trail{}, err
	}
	var got struct {
		Slots                    []topology.Slot
		Marks, Unshared          []string
		Flushed, Limit, Replayed topology.LSN
		Started, Keep, At        int64
		Free                     int
		Oldest                   uint32
	}
	if err := s.JSON(ctx, &got, trailSQL, topology.HistorySlotName(s.Database(), node)); err != nil {
		return topology.Trail{}, err
	}
	e.classify(node, got.Slots)
	t := topology.Trail{
		Slots: got.Slots, Readable: readable(got.Slots, d.plugin()), KeepBytes: got.Keep, StartedAt: got.Started,
		Now: topology.Milestone{LSN: got.Flushed, At: fromMicros(got.At)}, Room: got.Free >= slotsWithHistory(got.Slots, len(e.names)-1),
		Limit: got.Limit, Replayed: got.Replayed, Oldest: got.Oldest,
	}
	for _, slot := range t.Readable {
		if (slot.Kind == topology.SlotRecovery || slot.Kind == topology.SlotHistory) && slices.Contains(got.Unshared, slot.Name) {
			t.Unshared = append(t.Unshared, slot.Name)
		}
	}
	for _, name := range got.Marks {
		if of, m, ok := mark.ParseHistory(s.Database(), name); ok && of == node {
			t.Marked = m
		}
	}
	return t, nil
}

func readable(slots []topology.Slot, plugin string) []topology.Slot {
	out := slices.DeleteFunc(slices.Clone(slots), func(s topology.Slot) bool {
		ours := s.Kind != topology.SlotMesh && s.Kind != topology.SlotForeign
		return !ours || s.Plugin != plugin || s.WALStatus == lost || s.Restart == 0 || s.Confirmed == 0
	})
	slices.SortStableFunc(out, func(a, b topology.Slot) int { return cmp.Compare(a.Confirmed, b.Confirmed) })
	return out
}

// logReaders is the number of slots to leave free for temporary use besides the history slot: one for a repair that reads the
// WAL, and one for the continuous comparison.
const logReaders = 2

// slotsWithHistory returns how many slots a node needs for recoveries and its history, in addition to the existing ones.
func slotsWithHistory(slots []topology.Slot, peers int) int {
	need := 2*peers + 1 + logReaders
	for _, s := range slots {
		if s.Kind != topology.SlotMesh && s.Kind != topology.SlotForeign {
			need--
		}
	}
	return need
}

// historyCapacityFindings reports a server that has too few slots or walsenders to keep or read its history during a recovery.
func historyCapacityFindings(b base, c catalog, n topology.NodeState, peers int) (out []topology.Finding) {
	want := func(setting string, need int, otherwise string) {
		if limit, err := strconv.Atoi(b.Settings[setting]); err == nil && limit < need {
			out = append(out, codes.New(topology.FindingHistoryRoom).
				Remedyf("ALTER SYSTEM SET %s = '%d' (a restart is needed to change it)", setting, need).
				Findingf("%s is %d, so %s, and repairs may be unable to tell which version of a row is right",
					setting, limit, otherwise))
		}
	}
	want("max_replication_slots", c.SlotsLasting+slotsWithHistory(n.Slots, peers), "there is no room for the history slot that retains recent WAL")
	senders := c.SendersUsed + peers + c.Neighbours + 1
	for _, s := range n.Slots {
		if s.Kind == topology.SlotClone && s.Active {
			senders--
		}
	}
	want("max_wal_senders", senders, "no walsender may be free to read recent WAL during a recovery")
	return out
}

// heldSQL finds the temporary slot that an agent has held on the server since it was a standby.
const heldSQL = `SELECT to_jsonb(coalesce(min(slot_name::text), '')) FROM pg_replication_slots
	WHERE temporary AND database = current_database() AND confirmed_flush_lsn IS NOT NULL AND wal_status <> 'lost'
		AND slot_name ~ '^` + postgres.StandbySlotPrefix + `[0-9]+$'`

// CreateHistory makes the node's history slot, unless it exists. It copies another slot if it can: unlike a new
// slot, a copy does not wait for running transactions.
func (e *Engine) CreateHistory(ctx context.Context, node string) error {
	s, d, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	t, err := e.Trail(ctx, node)
	if err != nil {
		return err
	}
	name := topology.HistorySlotName(s.Database(), node)
	var held string
	if err := s.JSON(ctx, &held, heldSQL); err != nil {
		return err
	}
	if from := cmp.Or(held, historySource(t).Name); from != "" {
		return ignoreExists(s.CopySlot(ctx, from, name, d.plugin()))
	}
	return ignoreExists(s.CreateSlot(ctx, name, d.plugin()))
}

// historySource chooses the slot to copy as the history slot: the newest one that retains everything written since a
// promotion, or else Healer's newest one; zero if there is none. An older slot may start before the publications that
// decode it were created.
func historySource(t topology.Trail) (from topology.Slot) {
	for _, s := range t.Slots {
		whole := s.Kind != topology.SlotForeign && s.WALStatus != lost && s.Restart != 0
		if whole && s.Confirmed <= t.Replayed && s.Confirmed > from.Confirmed {
			from = s
		}
	}
	if from.Name == "" && len(t.Readable) > 0 {
		return t.Readable[len(t.Readable)-1]
	}
	return from
}

// MarkHistory replaces the node's history mark, the record on its server of an LSN and a time such that every later commit is
// after that LSN; a zero milestone removes it.
func (e *Engine) MarkHistory(ctx context.Context, node string, m topology.Milestone) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	// This includes marks for other nodes, because this server may be a copy of one.
	all := mark.HistoriesOf(s.Database())
	if m.LSN == 0 {
		return setMarks(ctx, s, all)
	}
	return setMarks(ctx, s, all, mark.History(s.Database(), node, m))
}
