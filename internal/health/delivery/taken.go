package delivery

import (
	"context"
	"strings"

	"healer/internal/codes"
	"healer/topology"
)

// stranger reads the slot of a subscription that has no worker. moves counts the looks that have found the slot advanced.
type stranger struct {
	reader
	moves int
}

// takenSlots names the strangers. It includes the links that Healer has stopped, because a node seems to have lost what a restored copy
// of it has taken, and cannot be readmitted while that copy holds its slot.
func (w *Watch) takenSlots(ctx context.Context, obs topology.Observation) (taken []topology.Finding, _ error) {
	suspects := w.readWithoutWorker(obs)
	var readers map[string]reader
	if len(suspects) > 0 {
		if err := w.o.Server.JSON(ctx, &readers, readersSQL); err != nil {
			return nil, err
		}
	}
	before := w.strangers
	w.strangers = map[string]stranger{}
	for _, slot := range suspects {
		now := before[slot.Name].next(readers[slot.Name])
		w.strangers[slot.Name] = now
		if now.moves < patientFor-1 {
			continue
		}
		taken = append(taken, codes.New("slot_taken").
			Remedyf("if that client is a restored copy of %s, run healer detach on it; otherwise stop the client and "+
				"give it its own slot; on %s: SELECT pg_terminate_backend(%d)", slot.To, w.node, now.PID).
			Findingf("%s is missing changes from %s: slot %s is being consumed by process %d (%s) instead of by its "+
				"subscription", slot.To, w.node, slot.Name, now.PID, now.Who))
	}
	return taken, nil
}

func (s stranger) next(now reader) stranger {
	application, _, _ := strings.Cut(now.Who, " ")
	switch {
	case now.PID == 0, now.PID != s.PID, application == "healer":
		s.moves = 0
	case now.Confirmed > s.Confirmed:
		s.moves++
	}
	s.reader = now
	return s
}

func (w *Watch) readWithoutWorker(obs topology.Observation) (slots []topology.Slot) {
	own, _ := obs.Node(w.node)
	for _, slot := range own.Slots {
		to, _ := obs.Node(slot.To)
		sub, reads := to.From(w.node)
		if reads && slot.Active && slot.Kind == topology.SlotMesh && to.Engine == "" && sub.Worker == topology.WorkerNone && !sub.TakenOver() {
			slots = append(slots, slot)
		}
	}
	return slots
}
