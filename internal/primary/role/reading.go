package role

import (
	"slices"
	"time"

	"healer/internal/primary"
	"healer/internal/rules/quorum"
)

// reading is what an observation says about the own node. It is kept, because a primary takes many steps for each observation.
type reading struct {
	// These are the inputs for which it was worked out.
	at                time.Time
	lost              []string
	quorum, receivers bool

	// outside is why the node is not part of the mesh, and lacking why its commits would block.
	outside, lacking string
	// With commit: quorum, confirmers is what synchronous_standby_names should be, and needed the number of nodes. waits is set if
	// commits wait for other nodes already.
	confirmers string
	needed     int
	waits      bool
}

func (s *step) digest() {
	w, obs, lost := s.World, s.World.Observation, s.World.Lost()
	receivers := s.confirmsOnReceipt(s.node)
	if was := s.reading; was.at.Equal(s.ReadAt) && was.receivers == receivers && was.quorum == s.Policy.Quorum && slices.Equal(was.lost, lost) {
		return
	}
	r := reading{at: s.ReadAt, lost: lost, quorum: s.Policy.Quorum, receivers: receivers, outside: primary.Outside(w, s.node)}
	switch {
	case !s.own.Reachable:
		r.needed = s.reading.needed
	case s.Policy.Quorum:
		names := quorum.Confirmers(s.own, obs)
		r.needed = names.Needed
		if receivers {
			names = quorum.WithReceivers(names, s.own, obs)
		}
		r.confirmers = names.String()
		r.waits = r.needed > 0 && r.confirmers == s.own.StandbyNames || quorum.Of(quorum.Widened(s.own, obs), obs).Needed > 0
		r.lacking = quorum.LackingConfirmers(s.own, obs, w.Flows, lost)
	case s.own.StandbyNames != "":
		r.lacking = quorum.Lacking(s.own, obs, w.Flows, lost)
	}
	s.reading = r
}
