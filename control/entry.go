package control

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
)

// Kind is what an entry is about.
type Kind string

// The kinds of entries.
const (
	// Maintenance suspends the verdicts about one node: its subject.
	Maintenance Kind = "maintenance"
	// Pause keeps recoveries from beginning: those of the node that is its
	// subject, or all.
	Pause Kind = "pause"
	// Approval lets one plan run in the mode advise. Its subject is a Plan's.
	Approval Kind = "approval"
	// Cancellation stops the recovery of a node, and keeps it from beginning
	// again. Its subject is a Plan's, without the shape.
	Cancellation Kind = "cancellation"
	// Acknowledgement lets a recovery be tried again at once.
	Acknowledgement Kind = "acknowledgement"
	// RepairHold is set by an agent: the repair of a table waits for a RepairApproval with the
	// same subject, which is a Plan's with the ID of the hold.
	RepairHold     Kind = "repair_hold"
	RepairApproval Kind = "repair_approval"
	// Choice answers questions about duplicates. Its subject is a Plan's, with the node whose rows
	// stay and the ID of the questions.
	Choice Kind = "choice"
	// QuorumWaiver lets all nodes commit without waiting for another, in spite of commit: quorum.
	QuorumWaiver Kind = "quorum_waiver"
)

// Plan is the subject of entries about a plan.
type Plan struct {
	// Node is the lost or returned node, ID the recovery's.
	Node, ID string
	// Shape is a hash of what the plan does, as a later plan of the same recovery
	// may do something else; empty where that does not matter.
	Shape string
}

// Subject returns the subject of an entry about the plan.
func (p Plan) Subject() string {
	s := p.Node + "/" + p.ID
	if p.Shape != "" {
		s += "/" + p.Shape
	}
	return s
}

// PlanOf reads a subject; one that is not about a plan gives the zero Plan.
func PlanOf(subject string) Plan {
	parts := strings.Split(subject, "/")
	switch len(parts) {
	case 2:
		return Plan{Node: parts[0], ID: parts[1]}
	case 3:
		return Plan{Node: parts[0], ID: parts[1], Shape: parts[2]}
	default:
		return Plan{}
	}
}

// The bounds of an entry, which must fit into one datagram.
const (
	MaxSubject = 128
	MaxBy      = 64
	MaxReason  = 240
)

// retention is how long an entry is kept after it has ended, so that an agent that
// was down for less than that cannot restore what was ended meanwhile.
const retention = 30 * 24 * time.Hour

// Entry is one order of an operator.
type Entry struct {
	Kind Kind `json:"kind"`
	// Subject is what it is about: a node or a plan; empty for the cluster.
	Subject string `json:"subject,omitempty"`
	// At is when it was given. The latest about one subject wins, so an agent
	// whose clock is behind dates a new one after the one that it has.
	At time.Time `json:"at"`
	// Until is when it ends by itself; zero means never.
	Until time.Time `json:"until,omitzero"`
	// By is who gave it, Reason why.
	By     string `json:"by,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Ended marks an entry that ends an earlier one.

	Ended bool `json:"ended,omitempty"`
}

// key identifies what an entry is about.
type key struct {
	kind    Kind
	subject string
}

func (e Entry) key() key { return key{e.Kind, e.Subject} }

// Active reports whether the entry holds at now.
func (e Entry) Active(now time.Time) bool {
	return !e.Ended && (e.Until.IsZero() || now.Before(e.Until))
}

// expired reports whether the entry ended longer ago than retention.
func (e Entry) expired(now time.Time) bool {
	if e.Active(now) {
		return false
	}
	last := e.At
	if e.Until.After(last) {
		last = e.Until
	}
	return now.Sub(last) > retention
}

// compare orders entries about one subject: all agents choose the same one, even
// of two that were given in the same microsecond.
func (e Entry) compare(o Entry) int {
	ended := func(b bool) int {
		if b {
			return 1
		}
		return 0
	}
	return cmp.Or(e.At.Compare(o.At), ended(e.Ended)-ended(o.Ended), e.Until.Compare(o.Until),
		strings.Compare(e.By, o.By), strings.Compare(e.Reason, o.Reason))
}

// validate returns what makes the entry unusable.
func (e Entry) validate() error {
	if !regexp.MustCompile(`^[a-z][a-z_.]{0,31}$`).MatchString(string(e.Kind)) {
		return fmt.Errorf("kind %q is not a valid type of request to the agents: "+
			"use at most 32 lower-case letters, underscores and dots, beginning with a letter", e.Kind)
	}
	for _, f := range []struct {
		field, text string
		most        int
	}{{"subject", e.Subject, MaxSubject}, {"by", e.By, MaxBy}, {"reason", e.Reason, MaxReason}} {
		if len(f.text) > f.most {
			return fmt.Errorf("%s value is too long (%d bytes): use at most %d", f.field, len(f.text), f.most)
		}
		if strings.ContainsFunc(f.text, unicode.IsControl) {
			return fmt.Errorf("%s %q has control characters: remove them", f.field, f.text)
		}
	}
	if !e.Until.IsZero() && !e.Ended && !e.Until.After(e.At) {
		return fmt.Errorf("until (the end time) is %s, which is not later than the start time %s: choose a later end time", e.Until.Format(time.RFC3339), e.At.Format(time.RFC3339))
	}
	return nil
}
