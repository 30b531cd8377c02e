package words

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/events"
	"healer/internal/rules/runend"
	"healer/topology"
)

// Duration is a duration in a readable form.
func Duration(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%.2f s", d.Seconds())
	default:
		return d.Round(time.Second).String()
	}
}

func ms(n int64) string { return Duration(time.Duration(n) * time.Millisecond) }

// Of describes an event in few words, to be shown after its kind and subject. It is empty if these
// say everything, or if the data cannot be read.
func Of(e events.Event) string {
	words, ok := describers()[e.Kind()]
	if !ok {
		return ""
	}
	return words(e.Data)
}

func describers() map[events.Kind]func(json.RawMessage) string {
	return map[events.Kind]func(json.RawMessage) string{
		events.RecoveryPlanned: as(func(p events.Planned) string {
			if len(p.Steps) == 1 {
				return p.Plan + ", 1 step: " + p.Steps[0].Kind
			}
			if len(p.Lanes) == 0 {
				return fmt.Sprintf("%s, %d steps", p.Plan, len(p.Steps))
			}
			lanes := make([]string, len(p.Lanes))
			for i, l := range p.Lanes {
				lanes[i] = l.Source + " → " + l.Target
			}
			estimate := ""
			if !p.Final {
				estimate = " (an estimate until all survivors are fenced)"
			}
			return fmt.Sprintf("%s, %d steps, replay %s up to %s%s", p.Plan, len(p.Steps), strings.Join(lanes, ", "), p.Watermark, estimate)
		}),
		events.RecoveryRefused: as(func(r events.Refused) string { return r.Reason + ": " + r.Why }),
		events.RecoveryStarted: as(func(s events.Started) string { return s.Plan }),
		events.RecoveryStep: as(func(s events.Step) string {
			text := fmt.Sprintf("%s %s in %s", Step(s), s.State, ms(s.DurationMS))
			if s.Error != "" {
				return text + ": " + s.Error
			}
			return text + Figures(s.Figures)
		}),
		events.RecoveryVerified: as(func(v events.Verified) string {
			text := healedWords(v)
			for _, u := range v.Uncompared { // from earlier versions
				text += fmt.Sprintf("; %s NOT COMPARED: %s; next: %s", u.Node, u.Why, u.Remedy)
			}
			return text
		}),
		events.RecoveryIncomplete: as(func(v events.Incomplete) string {
			text := healedWords(v.Verified)
			for _, l := range v.LeftOut {
				text += fmt.Sprintf("; LEFT OUT %s (%s): %s; next: %s", l.Node, l.Reason, l.Why, l.Remedy)
			}
			return text
		}),
		runend.Kind: as(func(e runend.Ended) string {
			return fmt.Sprintf("%s %s after %s", e.Plan, e.State, ms(e.DurationMS))
		}),
		events.RecoveryFailed:    as(failedWords),
		events.RecoveryCancelled: as(failedWords),
		events.NodeRejoined:      as(func(r events.Rejoined) string { return "in " + ms(r.DurationMS) }),
		events.NodeDropped:       as(droppedWords),

		events.NodeSuspected: as(judgedWords), events.NodeRefuted: as(judgedWords), events.NodeFailed: as(judgedWords),
		events.NodeLeft: as(judgedWords), events.NodeReturned: as(judgedWords), events.NodeUnwatched: as(judgedWords),
		events.NodeWatched: as(judgedWords), events.NodeFlapping: as(judgedWords),
		events.PrimaryChanged: as(func(p events.NewPrimary) string {
			if p.Previous == "" {
				return "is the primary"
			}
			return "is the primary in place of " + p.Previous
		}),
		events.AgentRefused: as(func(a events.SecondAgent) string {
			return fmt.Sprintf("a second agent with this name, at %s, was refused; the one at %s stays", a.Refused, a.Holder)
		}),

		events.LinkRelayed:  as(func(f topology.Flow) string { return f.Cause.Detail }),
		events.LinkStalled:  as(func(f topology.Flow) string { return f.Problem() + "; next: " + f.Cause.Remedy }),
		events.LinkRestored: as(func(f topology.Flow) string { return "changes of " + f.Provider + " arrive again" }),

		events.SlotCreated: as(slotWords), events.SlotAtRisk: as(slotWords), events.SlotReleased: as(slotWords),

		events.DivergenceFound: as(func(d events.Divergence) string { return d.Table + "(" + d.Key + ") is not the same on all nodes" }),
		events.RepairSaved:     as(topology.Repair.Note),
		events.RepairSuperseded: as(func(s events.Superseded) string {
			return fmt.Sprintf("a version of %d rows was overwritten: %s", s.Rows, s.Report)
		}),
		events.SchemaSynced: as(func(s events.Synced) string {
			return fmt.Sprintf("%d schema changes of %s made on %s, rows copied: %d", s.Changes, s.Node, strings.Join(s.Nodes, ", "), s.RowsRepaired)
		}),
		events.LinkHealed: as(func(h events.Healed) string {
			return fmt.Sprintf("links healed: %d, transactions applied: %d, rows repaired: %d", len(h.Links), h.TransactionsApplied, h.RowsRepaired)
		}),
		events.RepairHeld:         as(func(h topology.HeldRepair) string { return h.Why + ": " + h.Remedy }),
		events.DivergenceRepaired: as(func(d events.Divergence) string { return d.Table + "(" + d.Key + ") is equal again" }),

		events.FindingRaised: as(findingsWords), events.FindingCleared: as(findingsWords), events.FindingNoted: as(findingsWords),

		events.NodeMaintenance: as(saidWords), events.RecoveryAcknowledged: as(saidWords),
		events.ControlPaused: as(saidWords), events.ControlResumed: as(saidWords),
		events.QuorumWaived: as(saidWords), events.QuorumRequired: as(saidWords),
		events.JournalEntry: as(func(j struct {
			Event, State, Error string
			Step                *struct{ ID string }
		},
		) string {
			text := j.Event
			if j.Step != nil {
				text += " " + j.Step.ID
			}
			return strings.TrimSpace(text + " " + j.State + " " + j.Error)
		}),
	}
}

func findingsWords(f events.Findings) string {
	if len(f.Open) == 0 {
		return "no finding is left"
	}
	texts := make([]string, len(f.Open))
	for i, x := range f.Open {
		texts[i] = x.Detail + "; next: " + x.Remedy
	}
	return strings.Join(texts, "; ")
}

func healedWords(v events.Verified) string {
	met := ""
	if v.Conflicts != nil {
		met = fmt.Sprintf(" %d conflicts,", v.Conflicts.Total)
	}
	text := fmt.Sprintf("%d transactions replayed,%s %d rows compared, %d repaired, in %s",
		v.TransactionsRecovered, met, v.RowsCompared, v.RowsRepaired, ms(v.DurationMS))
	if only := v.UnsentText(v.Node); only != "" {
		text += "; " + only
	}
	return text
}

func failedWords(f events.Failed) string {
	text := f.Reason + ": " + f.Error
	if f.Retry {
		text += " (it is tried again)"
	}
	if only := f.UnsentText(f.Node); only != "" {
		text += "; " + only
	}
	return text
}

func judgedWords(v events.Judged) string { return v.Reason }

func droppedWords(d events.Dropped) string {
	if d.Forced {
		return "without a verified recovery"
	}
	return ""
}

func slotWords(s events.Slot) string {
	text := s.Slot.Name
	if s.For != "" {
		text += " for " + s.For
	}
	for _, more := range []string{s.Why, s.Remedy} {
		if more != "" {
			text += ": " + more
		}
	}
	return text
}

func saidWords(s events.Said) string {
	var parts []string
	if s.Ended {
		parts = append(parts, "ended")
	}
	if !s.Until.IsZero() && !s.Ended {
		parts = append(parts, "until "+s.Until.UTC().Format(time.RFC3339))
	}
	if s.By != "" {
		parts = append(parts, "by "+s.By)
	}
	if s.Reason != "" {
		parts = append(parts, "("+s.Reason+")")
	}
	return strings.Join(parts, " ")
}

// as decodes data of one type; data that cannot be decoded has no description.
func as[T any](words func(T) string) func(json.RawMessage) string {
	return func(raw json.RawMessage) string {
		var data T
		if json.Unmarshal(raw, &data) != nil {
			return ""
		}
		return words(data)
	}
}

// Step is a step's kind with its nodes.
func Step(s events.Step) string {
	switch {
	case s.Target != "":
		return s.Kind + " " + s.Node + " → " + s.Target
	case s.Node != "":
		return s.Kind + " " + s.Node
	}
	return s.Kind
}

// Figures are the figures of a step after a comma, sorted by name.
func Figures(f map[string]int64) string {
	if len(f) == 0 {
		return ""
	}
	words := make([]string, 0, len(f))
	for k, v := range f {
		words = append(words, fmt.Sprintf("%s %d", strings.ReplaceAll(k, "_", " "), v))
	}
	slices.Sort(words)
	return ", " + strings.Join(words, ", ")
}
