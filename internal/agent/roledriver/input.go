package roledriver

import (
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/agent/schedule"
	"healer/internal/primary/role"
	"healer/internal/workflow/linkheal"
	"healer/topology"
)

// applyTurn is how long a migration may wait for its confirmation after an apply worker has failed, because an agent
// may apply it.
const applyTurn = 15 * time.Second

// input reads the results first and the clock last, so that nothing in it is later than Now.
func (r *Driver) input() role.Input {
	in := r.inbox.take()
	work := r.work.Load()
	obs, began := r.View.Freshest()
	in.World = work.Observer.World(obs)
	in.ReadAt = began
	in.SchemaStopsLinks = slices.ContainsFunc(in.World.Flows.Stopped(), func(f topology.Flow) bool {
		unapplied := f.Cause.Kind == topology.CauseApplyError && in.World.Now.Sub(f.Since) >= applyTurn
		bySchema := f.Cause.Kind == topology.CauseSchema || unapplied
		return f.Provider == r.Node && bySchema && !linkheal.Outdated(f)
	})
	in.MissTables = work.Facts.MissingTables()
	s := work.Observer.Sight()
	in.Probes = role.Probes{Server: s.Server(), Unwell: s.Unwell(), Absent: s.Absent(), Unanswered: s.Unanswered()}
	in.Policy = r.policy(work.Config)
	in.Busy = r.stores.Busy()
	in.View = r.member.View()
	in.VoteUnsaved = r.member.Unsaved() != nil
	in.Unrecorded = work.Facts.Unrecording(in.World.Now, in.Policy.OneWriter)
	in.Now = time.Now()
	b := &r.balancers
	in.Balancers = role.Balancers{
		Any: b.Any(in.Now), Follow: b.Follow(in.Now), Elsewhere: b.Elsewhere(in.Now), Misled: b.Misled(in.Now),
	}
	return in
}

func (r *Driver) policy(c *config.Config) role.Policy {
	return role.Policy{
		OneWriter: r.oneWriter(), Quorum: c.Commit == config.CommitQuorum,
		Receivers:    c.Schema.Triggers && c.Schema.Heal == config.HealSchema && c.Mode == config.ModeAuto,
		EndsSessions: r.oneWriter() || c.Profile == config.HandsOff && c.Mode == config.ModeAuto,
		Witness:      r.Witness, Preferred: slices.Contains(c.Primary.Prefer, r.Node),
		Members: len(c.Members()), Lease: observe.Lease(c.Detection), Drain: c.Primary.Drain,
		TakeoverSchemaWait: schedule.MaxWait(schedule.Succession, schedule.SchemaAhead),
		HandoverSchemaWait: schedule.MaxWait(schedule.Handover, schedule.SchemaAhead),
	}
}
