package rescue

import (
	"context"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
)

// This file re-exports the comparison of rows from packages bykey and conflict.

// Resolution is a policy that decides between two concurrent writes to the same row.
type Resolution = conflict.Resolution

// The resolutions.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and if they are
	// equal, that of the node with the greater name.
	LastUpdateWins = conflict.LastUpdateWins
	// ApplyRemote prefers the lost node's write, unless a survivor has received that write and then overwritten it.
	ApplyRemote = conflict.ApplyRemote
	// KeepLocal prefers the survivors' writes to the lost node's.
	KeepLocal = conflict.KeepLocal
	// FirstUpdateWins keeps the write with the earlier commit timestamp, unless a survivor has received that write
	// and then overwritten it.
	FirstUpdateWins = conflict.FirstUpdateWins
	// Stop resolves no conflict, and stops with an error instead.
	Stop = conflict.Stop
)

// Peer is a survivor to compare.
type Peer = bykey.Peer

// Policy holds the limits and options of a verification.
type Policy = bykey.Policy

// Barrier returns when every survivor has applied what every other survivor had committed
// when it was called.
type Barrier = bykey.Barrier

// Verify compares every touched row on all peers and repairs differences according to the
// policy.
func Verify(ctx context.Context, peers []Peer, touched []*Touched, barrier Barrier, policy Policy) (report VerifyReport, err error) {
	return bykey.Verify(ctx, gated(peers), touched, barrier, policy)
}

// VerifyReport is what a verification found.
type VerifyReport = bykey.VerifyReport

// VerifyTable is the report of one table.
type VerifyTable = bykey.VerifyTable

// RowSet names the rows of one table that CompareRows compares.
type RowSet = bykey.RowSet

// CompareRows compares the rows on all peers as Verify does, and repairs them in the same
// way unless policy.ReportOnly is set.
func CompareRows(ctx context.Context, peers []Peer, set RowSet, barrier Barrier, policy Policy) (out []Divergence, err error) {
	return bykey.CompareRows(ctx, gated(peers), set, barrier, policy)
}

// CompareSets is CompareRows for rows of several tables, most of which are expected to be equal. The sets share round trips and
// barriers, and an error applies to all of them. No two sets may have the same table, and none may set Deleted or Fork.
func CompareSets(ctx context.Context, peers []Peer, sets []RowSet, barrier Barrier, policy Policy) ([][]Divergence, error) {
	return bykey.CompareSets(ctx, gated(peers), sets, barrier, policy)
}

// Unequal reads the rows of the sets once, and returns for each set the keys of the rows that differ right now. It makes no
// decisions, and needs no barrier.
func Unequal(ctx context.Context, peers []Peer, sets []RowSet, policy Policy) ([][]Key, error) {
	return bykey.Unequal(ctx, peers, sets, policy)
}

// ReadVersions reads rows on one node: a version for each of the keys.
type ReadVersions = bykey.ReadVersions

// CompareVersions is CompareRows for rows that are not read by SQL; nodes maps each node's name to its read
// function. It repairs nothing.
func CompareVersions(ctx context.Context, nodes map[string]ReadVersions, set RowSet, barrier Barrier, policy Policy) ([]Divergence, error) {
	return bykey.CompareVersions(ctx, nodes, set, barrier, policy)
}

// Decide returns what CompareRows would do with a row, given its version on each peer, sorted by peer name. winner is the node
// whose version wins, or empty if the row is deleted. losers are the nodes on which it is repaired.
func Decide(versions []RowVersion, deleted []Deletion) (winner string, losers []string) {
	return bykey.Decide(versions, deleted)
}

// Keeper gets the contents of versions before they are replaced.
type Keeper = bykey.Keeper

// Replaced is a version of a row that a repair replaces by another one.
type Replaced = bykey.Replaced

// Divergence is a row that is not the same on all peers, with the decision about it.
type Divergence = bykey.Divergence

// RowVersion is a row on one peer.
type RowVersion = bykey.RowVersion

// RowState is the result for a row that was not the same on all peers.
type RowState = bykey.RowState

// The states of a divergent row.
const (
	// RowDiffers: the same versions differed before and after a barrier (two barriers if the row is missing on a node).
	RowDiffers = bykey.RowDiffers
	// RowRepaired: it differed, and is equal now.
	RowRepaired = bykey.RowRepaired
	// RowUnsettled: it was written too often to be compared.
	RowUnsettled = bykey.RowUnsettled
)

// The conflicts that a comparison finds. The node is the one that lacked the winning write.
const (
	// FoundDiffering: the node has another version of the row.
	FoundDiffering = bykey.FoundDiffering
	// FoundMissing: the node has no such row, or too few copies of it.
	FoundMissing = bykey.FoundMissing
	// FoundDeleted: the node has a row that was deleted, or too many copies.
	FoundDeleted = bykey.FoundDeleted
	FoundClash   = bykey.FoundClash
	// FoundUndecided: there is no evidence of which version is right.
	FoundUndecided = bykey.FoundUndecided
)

// Deletion says which rows count as deleted when Holder lacks them and other nodes have them. It substitutes for WAL that
// is no longer available.
type Deletion = bykey.Deletion

// DeletedByAuthors returns Deletions by which a row counts as deleted if the node that last wrote it no longer has it.
func DeletedByAuthors(nodes []string) (out []Deletion) {
	return bykey.DeletedByAuthors(nodes)
}

// Unstamped returns the Fault for a node (holder) that no longer has commit timestamps for the rows that it has received from a
// lost node since the given time.
func Unstamped(holder, lost string, since time.Time, remedy string) error {
	return bykey.Unstamped(holder, lost, since, remedy)
}

// GapBegan returns the commit timestamp of the lost node's first transaction in any of the gaps.
func GapBegan(lost string, gaps []*Touched) (first time.Time, known bool) {
	return keyset.GapBegan(lost, gaps)
}
