package agent

import (
	"context"
	"slices"

	"healer/control"
	"healer/executor"
	"healer/internal/agent/datadir"
	"healer/internal/agent/memory"
	"healer/internal/agent/roledriver"
	"healer/internal/agent/tracing"
	"healer/internal/codes"
	"healer/internal/setup/engines"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

func (a *agent) openDir(ctx context.Context) (err error) {
	a.dir, err = datadir.Open(a.DataDir, a.Config.Cluster, a.Node)
	if err != nil {
		return err
	}
	a.onClose("data directory", func(context.Context) error { a.dir.Close(); return nil })
	a.memory, err = memory.Open(a.dir.File("memory.json"), a.Log)
	if err != nil {
		return err
	}
	a.memory.Ends.Grown = a.passes.Written
	a.onClose("memory", func(context.Context) error { a.memory.Save(); return nil })
	a.spill, err = a.dir.Sub("spill")
	if err != nil {
		return err
	}
	if err := keyset.RemoveSpilled(a.spill); err != nil {
		return codes.New("data_dir").Wrap(err)
	}
	journal, err := a.dir.Sub("journal")
	if err != nil {
		return err
	}
	a.journal, err = executor.OpenJournal(journal, 0, 0)
	if err != nil {
		return codes.New("journal").Wrap(err)
	}
	a.onClose("journal", func(context.Context) error { return a.journal.Close() })
	a.tracer = tracing.Start(ctx, tracing.Options{
		Settings: a.Tracing, Cluster: a.Config.Cluster, Version: a.Version, Log: a.Log,
	})
	a.onClose("tracing", a.tracer.Stop)
	return nil
}

func (a *agent) openServers(context.Context) error {
	a.servers = map[string]*postgres.Server{}
	a.onClose("connections", func(context.Context) error {
		for _, s := range a.servers {
			s.Close()
		}
		return nil
	})
	for _, n := range a.Config.Nodes {
		s, err := postgres.Open(n.Name, n.DSN)
		if err != nil {
			return err
		}
		a.servers[n.Name] = s
	}
	a.engine = engines.New(a.Config.Engine, a.memory.WithLinks(engine.Options{
		Cluster: a.Config.Cluster, Servers: a.servers, Log: a.Log,
	}))
	a.onClose("engine", func(context.Context) error { a.engine.Close(); return nil })
	return nil
}

// openControl loads the operators' orders that this agent has stored.
func (a *agent) openControl(context.Context) error {
	path := a.dir.File("control.json")
	var saved []control.Entry
	if err := datadir.ReadJSON(path, &saved); err != nil {
		return codes.New("control").Wrap(err)
	}
	a.control = control.NewStore(saved, func(es []control.Entry) error { return datadir.WriteJSON(path, es) })
	return nil
}

func (a *agent) openRole(context.Context) error {
	a.role = &roledriver.Driver{
		Node: a.Node, Witness: a.Witness, Engine: a.engine, Servers: a.servers,
		Memory: a.memory, View: a.view, Passes: a.passes, Reporter: a.reporter, Log: a.Log,
	}
	a.member = a.role.Open(a.Config, a.dir)
	return nil
}

func (a *agent) startRole(ctx context.Context) error {
	a.role.Start(ctx)
	a.onClose("role", a.role.Stop)
	a.onClose("deployment", a.role.FinishSchemaChange)
	return nil
}

// peers returns the names of the other nodes.
func (a *agent) peers() []string {
	return slices.DeleteFunc(a.Config.Names(), func(n string) bool { return n == a.Node })
}

// heldSlot returns the recovery slot that also retains WAL for the continuous comparison.
func (a *agent) heldSlot() string {
	return topology.RecoverySlotName(a.servers[a.Node].Database(), a.Node, a.peers()[0])
}
