package rescue

import (
	"context"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
)

// What packages bykey and conflict offer.

// Resolution decides between two writes of one row that were made without knowledge of
// each other.
type Resolution = conflict.Resolution

// The resolutions.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and if they are
	// equal, that of the node with the greater name.
	LastUpdateWins = conflict.LastUpdateWins
	// ApplyRemote prefers the lost node's writes, except to a survivor's write that was
	// made over them.
	ApplyRemote = conflict.ApplyRemote
	// KeepLocal prefers the survivors' writes to the lost node's.
	KeepLocal = conflict.KeepLocal
	// FirstUpdateWins keeps the write with the earlier commit timestamp, except to a
	// survivor's write that was made over it.
	FirstUpdateWins = conflict.FirstUpdateWins
	// Stop resolves nothing.
	Stop = conflict.Stop
)

// Peer is a survivor to compare.
type Peer = bykey.Peer

// Policy bounds a verification.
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

// CompareSets is CompareRows for rows of several tables, of which most are expected to be equal. They share round trips
// and barriers, and an error concerns them all. No two sets may have the same table, and none Deleted or a Fork.
func CompareSets(ctx context.Context, peers []Peer, sets []RowSet, barrier Barrier, policy Policy) ([][]Divergence, error) {
	return bykey.CompareSets(ctx, gated(peers), sets, barrier, policy)
}

// Unequal reads the rows of such sets once, and returns for each set the keys of those that are not equal now. It
// judges nothing, and needs no barrier.
func Unequal(ctx context.Context, peers []Peer, sets []RowSet, policy Policy) ([][]Key, error) {
	return bykey.Unequal(ctx, peers, sets, policy)
}

// ReadVersions reads rows on one node: a version for each of the keys.
type ReadVersions = bykey.ReadVersions

// CompareVersions is CompareRows for rows that are read in another way than by SQL, on nodes by name. It
// repairs nothing.
func CompareVersions(ctx context.Context, nodes map[string]ReadVersions, set RowSet, barrier Barrier, policy Policy) ([]Divergence, error) {
	return bykey.CompareVersions(ctx, nodes, set, barrier, policy)
}

// Decide returns what CompareRows does with a row of which the peers, sorted by name, have these versions: the node
// whose version wins, empty if the row is deleted, and those on which it is repaired.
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
	// RowDiffers: the same versions differed before and after a barrier, or two if a row is missing.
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
	// FoundUndecided: nothing shows which version stands.
	FoundUndecided = bykey.FoundUndecided
)

// Deletion is knowledge that replaces a lost log, about rows that Holder lacks and others
// have.
type Deletion = bykey.Deletion

// DeletedByAuthors says that a row was deleted if the node that wrote it last lacks it.
func DeletedByAuthors(nodes []string) (out []Deletion) {
	return bykey.DeletedByAuthors(nodes)
}

// Unstamped is the fault for a holder without commit timestamps for the rows it has
// received of a lost node since that time.
func Unstamped(holder, lost string, since time.Time, remedy string) error {
	return bykey.Unstamped(holder, lost, since, remedy)
}

// GapBegan returns the commit timestamp of the lost node's first transaction in any of the gaps.
func GapBegan(lost string, gaps []*Touched) (first time.Time, known bool) {
	return keyset.GapBegan(lost, gaps)
}
