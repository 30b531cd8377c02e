package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"healer/config"
	"healer/executor"
	"healer/internal/command/reach"
	"healer/internal/data/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/workflow/steps"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// sourceName is the source of the command's events, and its name in the journal.
const sourceName = "healer-recovery"

// tools are what a plan is carried out with.
type tools struct {
	config executor.Config
	run    *steps.Run
	spill  string
	bus    *reach.Bus
	// mute is why no events are published.
	mute error
}

func (m *mesh) tools(ctx context.Context, o order, d *ran, guard *lookout) (*tools, error) {
	spill, err := os.MkdirTemp("", sourceName+"-")
	if err != nil {
		return nil, err
	}
	h := &tools{spill: spill}
	h.bus, h.mute = reach.OpenBus(ctx, m.cfg, sourceName, o.failed)
	lost := func() []string { return guard.lost(m.cfg.Names()) }
	h.run = steps.New(steps.Options{
		Engine: m.Engine, Servers: m.stepServers(), Wrap: postgres.Wrap,
		Repair: m.Repairs.Begin(repairs.Purpose{Work: permit.Work(d.Kind), Node: d.Node, Recovery: d.ID}),
		// Only the source's keeper knows such a position.
		SafePoint: func(string, string, topology.LSN) (topology.LSN, bool) { return 0, false },
		Trigger: func() planner.Trigger {
			now := d.t
			now.Lost = lost()
			return now
		},
		Policy: func() planner.Policy { return m.policy(o) }, DrainLimit: m.cfg.Recovery.DrainTimeout, SpillDir: spill,
		Conflicts: conflict.Resolution(m.cfg.Recovery.Conflicts), DDL: m.cfg.Recovery.DDL == config.ApplyDDL, Log: slog.New(slog.DiscardHandler),
	})
	h.config = executor.Config{
		Agent: sourceName, Handlers: h.run.Handlers(), Replanner: h.run, Publisher: h.bus,
		Journal:   executor.Publishing{Local: noJournal{}, Publisher: h.bus, Cluster: m.cfg.Cluster},
		Deadlines: steps.Deadlines(m.cfg.Recovery), Lost: lost,
	}
	return h, nil
}

func (m *mesh) stepServers() map[string]steps.Server {
	servers := map[string]steps.Server{}
	for name, s := range m.Servers {
		servers[name] = s
	}
	return servers
}

// rehearse returns what the steps of a plan would refuse.
func (m *mesh) rehearse(ctx context.Context, t planner.Trigger, p planner.Plan, obs topology.Observation) (*planner.Refusal, error) {
	return steps.Rehearse(ctx, steps.Options{
		Engine: m.Engine, Servers: m.stepServers(), Wrap: postgres.Wrap, Log: slog.New(slog.DiscardHandler),
		Trigger: func() planner.Trigger { return t },
	}, p, obs)
}

// noJournal keeps no journal here: the agents have it from the event stream.
type noJournal struct{}

func (noJournal) Record(...executor.Entry) error { return nil }

// end closes the run's sessions, and says whether its events were published.
func (h *tools) end(ctx context.Context) string {
	err := h.mute
	closing := errors.Join(h.run.Close(context.WithoutCancel(ctx)), keyset.RemoveSpilled(h.spill), os.RemoveAll(h.spill))
	if h.bus != nil {
		err = h.bus.Finish(ctx)
	}
	said := "published"
	if err != nil {
		said = "not published: " + err.Error()
	}
	if closing != nil {
		said += fmt.Sprintf("; a session did not end cleanly: %v", closing)
	}
	return said
}
