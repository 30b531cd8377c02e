package topology

import (
	"fmt"
	"time"
)

// Repair says where Healer has saved the row versions that one operation overwrote, deleted or discarded. It
// contains no keys or values.
type Repair struct {
	// ID is what `healer repairs show` and `healer repairs undo` take.
	ID string `json:"id"`
	// Cluster is the cluster that the rows belong to.
	Cluster string `json:"cluster"`
	// At is when the first version was saved.
	At time.Time `json:"at"`
	// Work is recovery, rejoin, readmit, link, unblock, drift, verify or undo.
	Work string `json:"work"`
	// Node is the lost or returned node that the operation was for, if any.
	Node string `json:"node,omitempty"`
	// Recovery is the id of the plan, if there was one.
	Recovery string `json:"recovery,omitempty"`
	// Agent is the node whose agent did it; empty for an operator's command.
	Agent string `json:"agent,omitempty"`
	// Host is the host on which the versions are saved.
	Host string `json:"host"`
	// Directory is where they are on that host.
	Directory string `json:"directory"`
	// Versions is how many were saved so far.
	Versions int64 `json:"versions"`
}

// Note returns a sentence for reports that says where the versions are saved.
func (r Repair) Note() string {
	return fmt.Sprintf("the old versions of replaced rows are saved on host %s: healer repairs show %s", r.Host, r.ID)
}

// HeldRepair is an automatic repair of one table that waits for an operator's approval.
type HeldRepair struct {
	// ID is what `healer repairs approve` takes.
	ID string `json:"id"`
	// Node is the lost or returned node whose plan waits; empty for continuous and scheduled repair.
	Node string `json:"node,omitempty"`
	// Since is when it began to wait.
	Since time.Time `json:"since"`
	// Why names the table and the reason.
	Why string `json:"why"`
	// Remedy has the commands that show the rows and approve the repair.
	Remedy string `json:"remedy"`
}
