package fault

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"
)

// World is a cluster in which faults are made. It returns ErrUnable for what it does not
// support.
type World interface {
	Nodes() []string
	// SQL runs statements on a node's database with all privileges.
	SQL(node string) Database
	Server(node string) (Server, error)
	Agent(node string) (Agent, error)
	// Wires returns the connections of a layer from node to peer.
	Wires(layer Layer, node, peer string) ([]Wire, error)
	// Door returns the wire of the proxy with that name, if there is one.
	Door(name string, layer Layer) (Wire, bool)
	Disk(node string) (Disk, error)
	// Subscription returns the name of the subscription with which node reads from peer;
	// Slot that of the slot on node that serves peer, or that is kept for its recovery.
	Subscription(node, peer string) string
	Slot(node, peer string, recovery bool) string
	// StreamLeader returns the node whose agent leads the stream of events.
	StreamLeader(ctx context.Context) (string, error)
	// Command runs a program of the user.
	Command(ctx context.Context, args []string) error
}

// Database runs SQL.
type Database interface {
	Exec(ctx context.Context, sql string) error
	// Texts returns the first column of a query's rows, as text.
	Texts(ctx context.Context, sql string) ([]string, error)
}

// Server is a node's server.
type Server interface {
	// Kill kills every process at once, KillPostmaster only the postmaster.
	Kill(ctx context.Context) error
	KillPostmaster(ctx context.Context) error
	// Stop shuts it down: smart, fast or immediate.
	Stop(ctx context.Context, mode string) error
	// Start starts it if it is down, and waits until it accepts connections.
	Start(ctx context.Context) error
	Freeze(ctx context.Context) error
	Thaw()
	Running() bool
	// Signal sends a signal to one of its processes.
	Signal(pid int, s syscall.Signal) error
	// Stopped reports whether a process is stopped or has ended.
	Stopped(pid int) bool
	// Recovering reports whether it has begun a crash recovery since the mark, and does
	// not accept connections yet. Mark returns the present mark.
	Recovering(mark int64) bool
	Mark() int64
	// Save copies its data while it is down or frozen, Restore replaces them with a copy
	// while it is down.
	Save(name string) error
	Restore(name string) error
}

// Agent is a node's agent process.
type Agent interface {
	Kill()
	// Stop makes it end, and waits.
	Stop(ctx context.Context) error
	Start() error
	Freeze(ctx context.Context) error
	Thaw()
	Running() bool
	// StepClock sets its clock wrong by that much, 0 right again; Clock returns its time.
	StepClock(offset time.Duration) error
	Clock(ctx context.Context) (time.Time, error)
}

// Bend is a fault of a wire.
type Bend struct {
	Cut      Way
	Delay    time.Duration
	Rate     int
	Refuse   bool
	HalfOpen bool
}

// Wire is one connection path from a client to a server, or between two hosts.
type Wire interface {
	Name() string
	// Bend adds a fault to those that the wire has; undo ends only this one.
	Bend(b Bend) (undo func() error, err error)
	// Reset resets the connections that exist, and counts them.
	Reset() (int, error)
	// Probe sends a message to the other end and waits up to within for the answer.
	Probe(ctx context.Context, within time.Duration) (took time.Duration, err error)
}

// Disk is the file system that holds a node's data.
type Disk interface {
	// Fill uses up all free space; free releases it.
	Fill() (free func() error, err error)
	// Left returns how many bytes can still be written.
	Left() (uint64, error)
}

// ErrUnable is the error of a world that cannot make a fault.
var ErrUnable = errors.New("this fault cannot be injected here")

// ErrMoot is the error of a fault without a target: the connection, the process or the
// server has already ended.
var ErrMoot = errors.New("the target of the fault does not exist")

// Unable returns the error that says why a fault cannot be made, and what would help.
func Unable(reason, remedy string) error {
	return fmt.Errorf("%w: %s: %s", ErrUnable, reason, remedy)
}
