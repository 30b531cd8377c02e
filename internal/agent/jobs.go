package agent

import (
	"context"
	"fmt"
	"time"

	"healer/internal/agent/audit"
	"healer/internal/agent/facts"
	"healer/internal/agent/observe"
	"healer/internal/agent/periodic"
	"healer/internal/agent/upkeep"
	"healer/internal/concurrent/beat"
	"healer/planner"
)

// jobs is the table of periodic work.
func (a *agent) jobs(w *work) []periodic.Job {
	ownAnswers := answers(a.Node)
	noSuccessors := a.Witness || !a.oneWriter()
	jobs := []periodic.Job{{
		Name:  "check whether the links deliver changes",
		Every: observe.ActivePause / 2, Observed: true, // closer samples would show no progress on a working link
		Run: w.observer.CheckFlows,
	}, {
		Name:  "observe the mesh while a plan runs",
		Every: beat.Slow, When: w.observer.Overdue,
		Run: w.scheduler.BesidePlan,
	}, {
		Name: "read the schemas", Off: a.Witness,
		Every: time.Second,
		Run:   func(ctx context.Context, _ planner.World) error { return w.schemas.Check(ctx) },
	}, {
		Name: "watch the disk that holds pg_wal", Off: a.Witness || !a.Config.WatchesDisk(),
		Observed: true, When: ownAnswers, Timeout: observe.ReadLimit,
		Run: w.disk.Check,
	}, {
		Name:  "check the duplicate rows that wait for an operator's decision",
		Every: 5 * time.Second, Rest: 10, Timeout: time.Minute,
		When: func(planner.World) bool { return w.scheduler.Acts() },
		Run:  w.scheduler.ReviewQuestions,
	}, {
		Name:  "read spock.exception_log",
		Every: 5 * time.Second, Observed: true, When: audit.UsesSpock,
		Run: w.discards.Check,
	}, {
		Name: "check and update the publications", Off: a.Witness,
		Every: 10 * time.Second, When: w.publications.Ready,
		Run: w.publications.Keep,
	}, {
		Name: "set up the event triggers completely", Off: a.Witness,
		Every: 45 * time.Second, Retry: 5 * time.Second, OnChange: w.triggers.Summary, Observed: true,
		When: w.triggers.Allowed, Timeout: upkeep.TriggersLimit,
		Run: w.triggers.Keep,
	}, {
		Name: "switch its slots between temporary and persistent for the maintenance", Off: !a.keepsSlots(),
		Observed: true, Timeout: 2 * time.Minute,
		Run: w.upgradable.Keep,
	}, {
		Name:     "advance the sequences of promoted nodes",
		Observed: true,
		Run:      w.promotions.Check,
	}, {
		Name: "read the primary's roles", Off: noSuccessors,
		Every: time.Second, Timeout: observe.ReadLimit,
		Run: w.successors.FollowRoles,
	}, {
		Name: "check what the primary does not replicate", Off: noSuccessors,
		Every: time.Second, Timeout: observe.ReadLimit,
		Run: w.successors.PassOIDs,
	}, {
		Name: "check who holds its advisory locks", Off: a.Witness,
		Every: 30 * time.Second, Retry: time.Second, When: ownAnswers, Timeout: observe.ReadLimit,
		OnChange: func(s planner.World) string { return fmt.Sprint(ownAnswers(s), upkeep.Troubled(s.Observation)) },
		Run: func(ctx context.Context, s planner.World) error {
			return upkeep.GuardLocks(ctx, s, a.servers[a.Node])
		},
	}, {
		Name:  "write to its data directory",
		Every: 10 * time.Second, Retry: 5 * time.Second,
		Run: func(context.Context, planner.World) error { return upkeep.CheckDisk(a.Node, a.dir.Path) },
	}, {
		Name:  "remove the saved rows of old repairs",
		Every: time.Hour, Retry: time.Minute, Observed: true,
		Run: func(context.Context, planner.World) error { return w.repairs.Store().Prune() },
	}}
	for node, server := range a.servers {
		jobs = append(jobs, []periodic.Job{{
			Name:  "log in to " + node,
			Every: 30 * time.Second, Retry: 5 * time.Second, Timeout: 30 * time.Second,
			Run: func(ctx context.Context, _ planner.World) error { return upkeep.CheckLogin(ctx, a.Node, server) },
		}, {
			Name:  "read the collation versions of " + node, // their libraries change only when the server restarts
			Every: 5 * time.Minute, Retry: 5 * time.Second, Rest: facts.RecheckFactor, Observed: true,
			OnChange: identity(node), When: answers(node),
			Run: func(ctx context.Context, s planner.World) error { return w.facts.ReadCollations(ctx, s, node) },
		}, {
			Name: "read the state of the event triggers of " + node, Off: !a.Config.Schema.Triggers,
			Every: time.Second, When: answers(node),
			Run: w.checkRecording(node),
		}}...)
	}
	return jobs
}

// checkRecording also starts a recorder for clients that have given up, since these may not ask again.
func (w *work) checkRecording(node string) func(context.Context, planner.World) error {
	check := w.facts.RecordingCheck(node)
	return func(ctx context.Context, s planner.World) error {
		err := check(ctx, s)
		if err == nil && w.facts.Unanswered(node) && s.Orders.Policy.Mode != planner.ModeObserve {
			w.recorders.Wake(node)
		}
		return err
	}
}

func answers(node string) func(planner.World) bool {
	return func(s planner.World) bool {
		n, _ := s.Observation.Node(node)
		return n.Reachable
	}
}

func identity(node string) func(planner.World) string {
	return func(s planner.World) string {
		n, _ := s.Observation.Node(node)
		return fmt.Sprint(n.Identity)
	}
}
