package detector

import (
	"context"
	"errors"
	"fmt"
	"time"

	"healer/topology"
)

// Prober reaches one node. It is used by one goroutine at a time.
type Prober interface {
	// Connect opens a session within ctx, and allows the time dial for establishing the connection. It calls
	// accepted once the server's host has accepted the connection. A timeout after that means Hung, and before
	// that HostSilent. Its error wraps a *ProbeError.
	Connect(ctx context.Context, dial time.Duration, accepted func()) (Session, error)
}

// Session is one open session with a server. It is used by one goroutine at a
// time.
type Session interface {
	// Identity is what was read when the session was opened.
	Identity() topology.Identity
	// Ping asks the server for an answer.
	Ping(ctx context.Context) error
	// Unanswered classifies an unanswered Ping: Hung if the server's host has acknowledged the packet, and HostSilent if not.
	// It may be called during a Ping.
	Unanswered() Condition
	// Wait watches the idle session. It returns nil at the given time or when ctx ends, and the session remains usable. If the
	// session ends, it returns an error at once.
	Wait(ctx context.Context, until time.Time) error
	// Close closes the session without waiting for the server.
	Close()
}

// ProbeError is why a probe failed.
type ProbeError struct {
	Condition Condition
	Err       error
}

// Error implements error.
func (e *ProbeError) Error() string { return fmt.Sprintf("%s: %v", e.Condition, e.Err) }

// Unwrap gives the cause to errors.Is and errors.As.
func (e *ProbeError) Unwrap() error { return e.Err }

// findingOf is what a probe's error shows about the node.
func findingOf(err error) Finding {
	var p *ProbeError
	if errors.As(err, &p) {
		return Finding{Condition: p.Condition, Detail: p.Err.Error()}
	}
	return Finding{Condition: Unclassified, Detail: err.Error()}
}

// Gossip carries evidence between the agents, and knows which of them are running.
type Gossip interface {
	// Start begins to listen and to join the other members, and goes on
	// trying. It fails only when it cannot listen.
	Start(ctx context.Context, in Inbox) error
	// Send gives evidence to every member, best effort, without waiting for
	// any of them. Urgent evidence is repeated, because messages may get lost.
	Send(evidence []Evidence, urgent bool)
	// Tell sends evidence to one member over a connection, within ctx. It returns ErrAgentGone if no agent
	// listens at the member's address.
	Tell(ctx context.Context, member string, evidence []Evidence) error
	// Agents returns the sorted names of the members whose agents are running, including this one.
	Agents() []string
	// Stop sends the given last evidence, if any, and ends what Start began. It
	// returns within ctx.
	Stop(ctx context.Context, farewell []Evidence) error
}

// ErrAgentGone is what Tell returns when the member's host refuses the connection,
// as opposed to a host that does not answer.
var ErrAgentGone = errors.New("another node's agent is not running: its host refuses connections to its gossip port")

// Inbox is what a Gossip delivers to. Its methods are called under the Gossip's
// own locks: they never block and never call back into the Gossip.
type Inbox interface {
	// Receive takes what another agent sent.
	Receive(from string, evidence []Evidence)
	// State returns all fresh evidence, for an exchange of full states.
	State() []Evidence
	// AgentsChanged says that the result of Agents has changed.
	AgentsChanged()
}
