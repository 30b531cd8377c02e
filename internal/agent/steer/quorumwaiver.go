package steer

import (
	"time"

	"healer/api"
	"healer/config"
	"healer/control"
	"healer/internal/codes"
)

// waiveQuorum handles the operator's order to let commits proceed without a quorum, which Healer never decides by
// itself. Each agent then empties synchronous_standby_names on its own server.
func (c *Controller) waiveQuorum(r api.SteerRequest, now time.Time) (commandResult, error) {
	length := time.Duration(r.For)
	switch {
	case r.Node != "":
		return commandResult{}, codes.New("bad_request").Remedy("omit `node`").
			Errorf("`node` cannot be given: waiving the quorum always applies to all nodes")
	case length != 0 && (length < time.Second || length > maxPause):
		return commandResult{}, codes.New("bad_request").
			Remedyf("give a duration between 1s and %s, or omit `for`", maxPause).
			Errorf("`for`: waiver duration %s is out of range", length)
	case c.Config.Commit != config.CommitQuorum:
		return commandResult{}, codes.New("commit_local").Errorf("there is no quorum to waive: " +
			"`commit` is not set to quorum, so Healer does not manage synchronous_standby_names")
	}
	e := control.Entry{Kind: control.QuorumWaiver}
	until := "`healer quorum require`"
	if length > 0 {
		e.Until = now.Add(length).UTC()
		until = e.Until.Format(time.RFC3339)
	}
	return commandResult{
		[]control.Entry{e},
		"commits do not wait for other nodes until " + until + ", so acknowledged " +
			"commits can be lost if a node fails; sessions that are waiting now are terminated",
	}, nil
}

func (c *Controller) requireQuorum(_ api.SteerRequest, now time.Time) (commandResult, error) {
	if _, on := c.Control.Get(control.QuorumWaiver, "", now); !on {
		return commandResult{}, codes.New("not_waived").Errorf("the quorum is not waived")
	}
	return commandResult{
		[]control.Entry{{Kind: control.QuorumWaiver, Ended: true}}, "commits wait for a quorum again",
	}, nil
}
