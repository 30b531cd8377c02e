package rescue

import (
	"context"

	"healer/internal/data/unique/unblock"
)

// What package unblock offers.

// Blocked is a survivor whose apply worker fails, and the transaction at which it fails.
type Blocked = unblock.Blocked

// Unblock removes outdated rows from a survivor that prevent it from applying the next
// transaction of a provider.
func Unblock(ctx context.Context, peers []Peer, blocked Blocked, lost string, conflicts Resolution) (off *Touched, err error) {
	return unblock.Unblock(ctx, gated(peers), blocked, lost, conflicts)
}

// Free removes rows from survivors whose apply workers fail, if the rows may be the
// reason.
func Free(ctx context.Context, peers []Peer, failing []string, touched *Touched, lost string, conflicts Resolution) (tried map[string]int, err error) {
	return unblock.Free(ctx, gated(peers), failing, touched, lost, conflicts)
}

// Taken returns rows as removed from a survivor to unblock an apply worker, for Verify.
func Taken(node string, rows RowSet) *Touched {
	return unblock.Taken(node, rows)
}

// Meanwhile calls wait, and look repeatedly until wait returns.
func Meanwhile(ctx context.Context, wait func(context.Context) error, look func(context.Context)) error {
	return unblock.Meanwhile(ctx, wait, look)
}

// Concession is a row of the gap that is to be deleted or replaced on the survivors that
// have it, because it stops their workers from applying another row of the laggard.
type Concession = unblock.Concession

// Concede deletes a row of the gap on the survivors that have it, or replaces it by the
// laggard's version, under an origin that the mesh does not forward.
func Concede(ctx context.Context, peers []Peer, laggard string, c Concession) (done bool, err error) {
	return unblock.Concede(ctx, gated(peers), laggard, c)
}

// LentRow is a row that an apply worker was to update, and that does not exist.
type LentRow = unblock.LentRow

// Lend puts rows on a node that its apply worker has to update and does not find, so that
// it goes on.
func Lend(ctx context.Context, to Peer, author string, lent []LentRow) (err error) {
	return unblock.Lend(ctx, gated([]Peer{to})[0], author, lent)
}
