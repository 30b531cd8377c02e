package rescue

import (
	"context"

	"healer/internal/data/unique/unblock"
)

// This file re-exports package unblock, which gets failing apply workers going again.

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

// Taken returns a Touched for Verify, in which the rows are recorded as removed from a survivor to unblock an apply worker.
func Taken(node string, rows RowSet) *Touched {
	return unblock.Taken(node, rows)
}

// Meanwhile calls wait, and keeps calling look until wait returns.
func Meanwhile(ctx context.Context, wait func(context.Context) error, look func(context.Context)) error {
	return unblock.Meanwhile(ctx, wait, look)
}

// Concession is a row from the gap that must be deleted or replaced on the survivors that have it, because it keeps their apply
// workers from applying a different row written by the laggard.
type Concession = unblock.Concession

// Concede deletes a row of the gap on the survivors that have it, or replaces it by the
// laggard's version, under an origin that the mesh does not forward.
func Concede(ctx context.Context, peers []Peer, laggard string, c Concession) (done bool, err error) {
	return unblock.Concede(ctx, gated(peers), laggard, c)
}

// LentRow is a row that an apply worker tried to update but did not find.
type LentRow = unblock.LentRow

// Lend inserts the rows that a node's apply worker needs to update but cannot find, so that the worker can continue.
func Lend(ctx context.Context, to Peer, author string, lent []LentRow) (err error) {
	return unblock.Lend(ctx, gated([]Peer{to})[0], author, lent)
}
