package flow

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// scene is a link from n1 to n2 in memory, for what real servers cannot be made to do in seconds.
type scene struct {
	Mesh
	flushed, inserted topology.LSN
	slot              topology.Slot
	sub               topology.Subscription
	sender            engine.Sender
	applier           engine.Applier
	failures          int64
	duplicate, unread bool
	refused           bool
	fences            []topology.Fence
	bars              []topology.Bar
	excused           []string
	pulses            atomic.Int32
}

func (s *scene) Failures() map[string]map[uint32]int64 {
	return map[string]map[uint32]int64{"n2": {0: s.failures}}
}

func (s *scene) Pulse(context.Context, string) (engine.Pulse, error) {
	s.pulses.Add(1)
	return engine.Pulse{Inserted: s.inserted, Senders: map[string]engine.Sender{"s": s.sender}, Appliers: map[string]engine.Applier{"s": s.applier}}, nil
}

func (s *scene) LoginCause(context.Context, string, string) (topology.Cause, bool) {
	return topology.Cause{Kind: topology.CauseLogin}, s.refused
}

func (*scene) SchemaCause(context.Context, string, string) (topology.Cause, bool) {
	return topology.Cause{}, false
}

func (s *scene) world(now time.Time) planner.World {
	s.slot.Active, s.sub.Worker = s.sender.PID != 0, topology.WorkerIdle
	if s.applier.PID == 0 {
		s.sub.Worker = topology.WorkerNone
	}
	return planner.World{Now: now, Observation: topology.Observation{Nodes: []topology.NodeState{
		{Name: "n1", Reachable: !s.unread, Flushed: s.flushed, Slots: []topology.Slot{s.slot}, Bars: s.bars},
		{Name: "n2", Reachable: true, Subscriptions: []topology.Subscription{s.sub}, Fences: s.fences},
	}}}
}

func (s *scene) deliver() {
	s.slot.Confirmed = s.flushed
	s.sender = engine.Sender{PID: 1, Wait: waitsForWAL, Sent: s.flushed, Written: s.flushed}
	s.applier = engine.Applier{PID: 2, Rest: engine.Listening, Heard: "0"}
}

func (s *scene) disconnect() { s.sender, s.applier = engine.Sender{}, engine.Applier{} }

// play looks at a link that works at second 0, and then every so many seconds for a minute.
func (s *scene) play(t *testing.T, every int, step func(*scene, int)) (told []string) {
	s.flushed, s.slot.Name, s.sub = 100, "s", topology.Subscription{Name: "s", Slot: "s", Provider: "n1", Enabled: true}
	s.deliver()
	m := New(Options{Mesh: s, Blocker: func(context.Context, topology.Observation, topology.Flow) (topology.Cause, bool) {
		return topology.Cause{Kind: topology.CauseDuplicateKey}, s.duplicate
	}})
	for at := 0; at <= 60; at += every {
		if at > 0 {
			step(s, at)
		}
		for _, c := range m.Look(t.Context(), s.world(time.Unix(int64(at), 0)), s.excused...) {
			if c.Restored {
				told = append(told, fmt.Sprint(at, " restored"))
			} else {
				told = append(told, fmt.Sprintf("%d %s %s", at, c.Flow.State, c.Flow.Cause.Kind))
			}
		}
	}
	return told
}

func TestLinksThatCostNoStatement(t *testing.T) {
	for name, step := range map[string]func(*scene, int){
		"idle":                     func(*scene, int) {},
		"WAL that is not sent":     func(s *scene, _ int) { s.deliver(); s.flushed += 8 },
		"half a record flushed":    func(s *scene, _ int) { s.flushed = walPage },
		"further behind each time": func(s *scene, _ int) { s.flushed += 80; s.slot.Confirmed += 8 },
		"disabled by a person":     func(s *scene, _ int) { s.disconnect(); s.sub.Enabled = false },
		"fenced":                   func(s *scene, _ int) { s.disconnect(); s.fences = []topology.Fence{{Origin: "n1"}} },
		"being readmitted": func(s *scene, _ int) {
			s.disconnect()
			s.bars = []topology.Bar{{Node: "n2", Reason: topology.BarReadmit}}
		},
		"under maintenance":       func(s *scene, _ int) { s.disconnect(); s.excused = []string{"n2"} },
		"provider cannot be read": func(s *scene, _ int) { s.disconnect(); s.unread = true },
	} {
		var s scene
		if told := s.play(t, 1, step); len(told) > 0 || s.pulses.Load() > 0 {
			t.Errorf("%s: %v, after %d pulses", name, told, s.pulses.Load())
		}
	}
}

func TestFewLooksProveNothing(t *testing.T) {
	if told := new(scene).play(t, 20, func(s *scene, _ int) { s.flushed = 200 }); len(told) > 0 {
		t.Error(told)
	}
}

func TestStandstills(t *testing.T) {
	for _, c := range []struct {
		name string
		step func(*scene, int)
		want []string
	}{
		{"a large transaction of unpublished tables is decoded", func(s *scene, at int) {
			s.sender.Wait = ""
			if at%7 == 0 {
				s.sender.Wait = "reorderbufferread"
			}
		}, nil},
		{"a streamed transaction is applied from its file", func(s *scene, _ int) {
			s.sender.Sent, s.applier.Rest, s.applier.Busy = s.flushed, engine.Working, true
			s.inserted++
		}, nil},
		{"the walsender freezes at work", func(s *scene, _ int) { s.sender.Wait = "" }, []string{"16 stalled walsender_hung"}},
		{"the worker freezes at work", func(s *scene, _ int) {
			s.sender.Sent, s.applier.Rest, s.applier.Busy = s.flushed, engine.Working, true
		}, []string{"16 stalled worker_hung"}},
		{"keepalives are no work", func(s *scene, at int) {
			s.sender.Wait, s.sender.Replied, s.applier.Heard = waitsForStandby, fmt.Sprint(at), fmt.Sprint(at)
		}, []string{"16 stalled standby_behind"}},
		{"sending into the void is no work", func(s *scene, at int) {
			s.flushed += topology.LSN(at)
			s.sender.Sent, s.sender.Wait = s.flushed, ""
		}, []string{"16 stalled no_route"}},
		{"no worker is free", func(s *scene, _ int) { s.disconnect(); s.applier.NoRoom = true }, []string{"16 failing no_worker"}},
		{"a duplicate needs no patience", func(s *scene, _ int) { s.disconnect(); s.failures, s.duplicate = 1, true }, []string{"1 failing duplicate_key"}},
		{"a link that Healer keeps disabled at a question is stopped", func(s *scene, _ int) {
			s.disconnect()
			s.sub.Enabled, s.sub.Asked, s.sub.Takeover.Cause = false, 1, topology.CauseDuplicateKey
		}, []string{"3 failing duplicate_key"}},
		{"a large transaction fails at its end each time", func(s *scene, at int) {
			s.sender.PID, s.sender.Wait = 10+at/6, waitsForSocket
			s.applier = engine.Applier{PID: 50 + at/6, Open: true, Heard: fmt.Sprint(at)}
		}, []string{"26 failing apply_error"}},
		{"a reading that fails does not end a stop", func(s *scene, at int) {
			s.unread = at == 20
			if at >= 30 {
				s.deliver()
			}
		}, []string{"16 stalled walsender_hung", "30 restored"}},
		{"the wait for the worker after a fix is no new cause", func(s *scene, at int) {
			s.disconnect()
			s.refused = at < 18
			if at >= 23 {
				s.deliver()
			}
		}, []string{"16 failing login_refused", "23 restored"}},
		{"a fix just before the link is overdue leaves no cause", func(s *scene, at int) {
			s.disconnect()
			s.refused = at < 15
			if at >= 20 {
				s.deliver()
			}
		}, nil},
		{"a route that is lost after such a fix is named", func(s *scene, at int) {
			s.disconnect()
			s.refused = at < 15
		}, []string{"22 failing no_route"}},
	} {
		told := new(scene).play(t, 1, func(s *scene, at int) { s.flushed = 200; c.step(s, at) })
		if !slices.Equal(told, c.want) {
			t.Errorf("%s: %q, want %q", c.name, told, c.want)
		}
	}
}
