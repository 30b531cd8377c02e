package executor

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"healer/events"
)

// Publishing is a Recorder that also publishes every entry, so that any agent can show the plan's progress. It records to Local
// first.
type Publishing struct {
	Local     Recorder
	Publisher events.Publisher
	Cluster   string
}

// Told is Publishing.
//
// Deprecated: use Publishing.
type Told = Publishing

// Record implements Recorder.
func (p Publishing) Record(entries ...Entry) error {
	errs := []error{p.Local.Record(entries...)}
	for _, e := range entries {
		ev, err := entryEvent(p.Cluster, e)
		if err == nil {
			err = p.Publisher.Publish(ev)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// entryEvent converts a journal entry to an event. If the event is too large, it drops conflicts, and then the plan. The local
// journal still has the complete entry.
func entryEvent(cluster string, e Entry) (events.Event, error) {
	f := events.Fact{
		Cluster: cluster, Kind: events.JournalEntry, Node: e.Node, Incarnation: e.Incarnation, Recovery: e.Recovery,
		Detail: []string{e.Run, strconv.Itoa(e.Seq)},
	}
	const room = events.MaxBytes - 4<<10 // the envelope needs the rest
	for {
		b, err := json.Marshal(e)
		if err != nil {
			return events.Event{}, fmt.Errorf("journal entry: %w", err)
		}
		if len(b) <= room {
			return events.New(f, e.Agent, e.At, json.RawMessage(b))
		}
		switch {
		case e.Conflicts != nil && len(e.Conflicts.Rows) > 0:
			less := e.Conflicts.First(len(e.Conflicts.Rows) / 2)
			e.Conflicts = &less
		case e.Conflicts != nil:
			e.Conflicts = nil
		case e.Plan != nil && len(e.Plan.Steps) > 0:
			p := *e.Plan
			p.Steps = nil
			e.Plan = &p
		case e.Plan != nil:
			e.Plan = nil
		default:
			return events.Event{}, fmt.Errorf("an entry in the history of recovery %s is too large (%d bytes) to send to the other agents, "+
				"so only the agent of %s has it; the recovery itself is not affected", e.Recovery, len(b), e.Agent)
		}
	}
}

// EntryFrom reads an entry from its event.
func EntryFrom(e events.Event) (Entry, error) {
	var entry Entry
	if e.Kind() != events.JournalEntry {
		return entry, fmt.Errorf("bug in the calling Go program: executor.EntryFrom needs an event of kind %s, not %s", events.JournalEntry, e.Kind())
	}
	if err := json.Unmarshal(e.Data, &entry); err != nil {
		return entry, fmt.Errorf("event %s cannot be read as an entry of a recovery's history, because its data has an unknown format, perhaps that of another version of Healer: %w", e.ID, err)
	}
	return entry, nil
}
