package journal

import (
	"fmt"
	"slices"

	"healer/internal/codes"
	"healer/topology"
)

// CodeForgetsOrigin is the fault code for a node whose release of PostgreSQL cannot apply records safely.
const CodeForgetsOrigin = "release_forgets_origin"

// ForgetsOrigin returns a fault if the node's apply workers lose their replication origin when a trigger catches an error, as the
// journal's does. Whatever such a worker applies afterwards counts as the node's own write, and is sent back to its peers.
//
// The function healer_ddl.forgets_origin has the same releases.
func ForgetsOrigin(n topology.NodeState) *topology.Fault {
	for _, bug := range []struct{ since, fixed int }{{160005, 160009}, {170000, 170005}} {
		if n.Engine == "" && bug.since <= n.Version && n.Version < bug.fixed {
			return codes.New(CodeForgetsOrigin).On(n.Name).
				Remedyf("install PostgreSQL %s or a later minor release on %s, and restart the server",
					release(bug.fixed), n.Name).
				Errorf("PostgreSQL %s has a bug: "+
					"its apply workers can duplicate rows after a trigger has caught an error", release(n.Version))
		}
	}
	return nil
}

// CodeUntested is the fault code for a node whose major version of PostgreSQL is newer than the event triggers.
const CodeUntested = "release_untested"

// newestMajor is the last major version whose catalogs the triggers are known to write correctly. healer_ddl.active has it too.
const newestMajor = 18

// CannotApply returns a fault if the node's release of PostgreSQL must not get records.
func CannotApply(n topology.NodeState) *topology.Fault {
	if major := n.Version / 10000; n.Engine == "" && major > newestMajor {
		return codes.New(CodeUntested).On(n.Name).
			Remedyf("install a version of Healer that supports PostgreSQL %d", major).
			Errorf("the event triggers of Healer have not been tested on PostgreSQL %d", major)
	}
	return ForgetsOrigin(n)
}

// Recordable reports whether all nodes can apply records, as far as their releases are known. One node that cannot is enough to
// stop the recording everywhere, because each node receives the records of all others.
func Recordable(nodes []topology.NodeState) bool {
	return !slices.ContainsFunc(nodes, func(n topology.NodeState) bool { return CannotApply(n) != nil })
}

// release formats a server_version_num.
func release(version int) string { return fmt.Sprintf("%d.%d", version/10000, version%10000) }
