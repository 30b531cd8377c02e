package config

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Writers says on which nodes clients may write.
type Writers string

// The choices.
const (
	WritersAll Writers = "all"
	// WritersPrimary makes the other nodes read-only, for applications that were written for one server.
	WritersPrimary Writers = "primary"
)

// Primary is about the node that clients use for tables that need a single writer.
type Primary struct {
	// Prefer are the nodes that get the role first when it moves. The others follow in the order of the file.
	Prefer []string
	// Drain is how long a handover waits for clients to leave; default 3s.
	Drain time.Duration
	// WaitForLease makes a successor wait for the old primary's lease even if its host refuses connections.
	WaitForLease bool
	// MayLoseLargeObjects keeps the cluster healthy although the primary has large objects, which no other node gets.
	MayLoseLargeObjects bool
}

func primary(p *Primary) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "prefer", read: func(v value) {
				v.list(func(i int, item value) {
					p.Prefer = append(p.Prefer, make([]string, i+1-len(p.Prefer))...)
					p.Prefer[i], _ = item.word()
				})
			}},
			{name: "drain", read: duration(&p.Drain, 100*time.Millisecond, 8*time.Second)},
			{name: "wait_for_lease", read: yesNo(&p.WaitForLease)},
			{name: "may_lose_large_objects", read: yesNo(&p.MayLoseLargeObjects)},
		})
	}
}

// checkPrimary reports preferred nodes that the file does not have.
func (r *reader) checkPrimary(c *Config) {
	for i, name := range c.Primary.Prefer {
		path := fmt.Sprintf("primary.prefer[%d]", i)
		switch _, known := c.Node(name); {
		case name == "": // reported when it was read
		case !known:
			r.problem(path, show(name)+" is not a node of this file", "name one of "+strings.Join(c.Names(), ", "))
		case slices.Contains(c.Primary.Prefer[:i], name):
			r.problem(path, show(name)+" is named twice", "name each node once")
		}
	}
}

// checkWriters: only agents can make the primary writable, and they change nothing while they observe.
func (r *reader) checkWriters(c *Config) {
	if c.Writers == WritersPrimary && c.Mode == ModeObserve {
		r.problem("writers", `"primary" needs agents that switch servers to read-only and back, and with mode "observe" they change nothing`,
			"set mode to auto or advise, or writers to all")
	}
}

// Commit is the key commit.
type Commit string

// Its values.
const (
	// CommitLocal leaves synchronous_standby_names alone.
	CommitLocal Commit = "local"
	// CommitQuorum has each commit wait until a majority of the nodes has it.
	CommitQuorum Commit = "quorum"
)

// checkCommit refuses a promise that agents could not keep.
func (r *reader) checkCommit(c *Config) {
	switch {
	case c.Commit != CommitQuorum:
	case c.Mode == ModeObserve:
		r.problem("commit", `"quorum" needs agents that set synchronous_standby_names, and with mode "observe" they change nothing`,
			"set mode to auto or advise, or commit to local")
	case c.Engine == EnginePglogical || c.Engine == EngineSpock:
		r.problem("commit", `"quorum" is offered only with PostgreSQL's own replication, and engine is `+show(string(c.Engine)),
			"set commit to local (docs/start/quorum.md#pglogical-and-spock)")
	}
}
