package election

import (
	"cmp"
	"slices"
	"time"
)

// Stage is how far a node has got in becoming the primary.
type Stage int

// The stages, in order.
const (
	// Following: the node is not a candidate.
	Following Stage = iota
	// Claiming: the node is a candidate and asks for votes.
	Claiming
	// Elected: the node has a majority, but does not accept clients yet, or no longer does.
	Elected
	// Serving: the node is the primary and accepts clients.
	Serving
)

// Term is one node's time as the primary. Among terms that reach Serving, a later one has a greater Number.
type Term struct {
	Number uint64 `json:"n"`
	Node   string `json:"of"`
}

func (t Term) after(o Term) bool {
	return cmp.Or(cmp.Compare(t.Number, o.Number), cmp.Compare(t.Node, o.Node)) > 0
}

// Stamp identifies one ballot of a member.
type Stamp struct {
	// Run identifies the member's process, and changes with a restart. At is the time since that process started, and grows with
	// each ballot.
	Run uint32        `json:"run"`
	At  time.Duration `json:"at"`
}

// Ballot is the message that members exchange. It carries the sender's complete state and supersedes its earlier ballots, so
// losing one is harmless.
type Ballot struct {
	Stamp
	// Term is the latest term that the sender has saved to disk.
	Term Term `json:"term,omitzero"`
	// Fit is set if the sender's node is eligible to be the primary.
	Fit   bool  `json:"fit,omitempty"`
	Stage Stage `json:"stage,omitempty"`
	// Stores is set by every release that applies the agents' stores before it takes over.
	Stores bool `json:"s,omitempty"`
	// StoresAll is set by every release that does so for any lost writer.
	StoresAll bool `json:"w,omitempty"`
	// Lease is how long a vote given in answer to this ballot must be honoured. Urgent asks for an immediate answer.
	Lease  time.Duration `json:"lease,omitempty"`
	Urgent bool          `json:"urgent,omitempty"`
	// CaughtUp is set by a primary that has caught up with its predecessors, so that members can forget them (see Vote.Earlier).
	CaughtUp bool `json:"settled,omitempty"`
	// Successor is the node to which the sender has just handed over the primary role.
	Successor string `json:"successor,omitempty"`
	// Why is the reason why an elected node does not serve yet.
	Why  string `json:"why,omitempty"`
	Vote *Vote  `json:"vote,omitempty"`
}

// Vote is a member's promise to vote for no other node. It answers the candidate's ballot that Stamp identifies.
type Vote struct {
	For string `json:"for"`
	Stamp
	// Earlier are the other nodes that the member has voted for since a primary last announced Ballot.CaughtUp.
	Earlier []string `json:"earlier,omitempty"`
	// Blank is set while the member may be bound by a vote that it has forgotten, because it started without its saved Memory.
	Blank bool `json:"blank,omitempty"`
}

// Memory is the state that a member must keep across a restart. It changes only when the primary role moves.
type Memory struct {
	// Term is the latest term that the member knows of, Served the latest one in which it has seen a node serve.
	Term   Term `json:"term"`
	Served Term `json:"served"`
	// For is the node that the member last voted for, and Lease the duration of that vote. Earlier is as in Vote.
	For     string        `json:"for,omitempty"`
	Lease   time.Duration `json:"lease,omitempty"`
	Earlier []string      `json:"earlier,omitempty"`
	// Complete is set once every vote that the member may have forgotten has expired.
	Complete bool `json:"complete,omitempty"`
}

func (m Memory) equal(o Memory) bool {
	return m.Term == o.Term && m.Served == o.Served && m.For == o.For && m.Lease == o.Lease && m.Complete == o.Complete &&
		slices.Equal(m.Earlier, o.Earlier)
}

// others returns the names sorted and without duplicates, leaving out than and the empty name.
func others(than string, names ...string) []string {
	out := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == than || n == "" })
	slices.Sort(out)
	return slices.Compact(out)
}
