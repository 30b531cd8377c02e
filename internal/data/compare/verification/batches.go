package verification

import (
	"cmp"
	"context"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/topology"
)

// batches holds the state shared by the batches of one round of comparison.
type batches struct {
	v     *Verifier
	group *mesh.Group
	began time.Time
	// done is how many rows have been attempted.
	done int
	// late is the error of the last wait for replication, and failure the first error to report.
	late, failure error
}

// compareAll compares the rows that several nodes write, and then the other rows until the round's time is up. more is true if
// rows are left. It always compares at least one batch of the other rows, however long the first group took.
func (v *Verifier) compareAll(ctx context.Context, obs topology.Observation) (more bool, err error) {
	b := &batches{v: v, group: v.o.Mesh.group(obs)}
	if err := b.applied(ctx); err != nil {
		return false, err
	}
	v.kept, err = v.o.Mesh.store().rejoin(ctx, b.group, v.kept)
	if err != nil {
		v.kept = nil
		return false, err
	}
	b.began = time.Now()
	if first := v.takeContested(); len(first) > 0 && !b.compare(ctx, rowsOf(first), first) {
		return false, b.failure
	}
	for sets := v.take(b.began); len(sets) > 0 && b.compare(ctx, sets, nil); sets = v.take(b.began) {
		if time.Since(b.began) >= v.o.Interval {
			return v.writes.Due() > 0, b.failure
		}
	}
	return false, b.failure
}

// applied waits until all nodes have applied each other's commits.
func (b *batches) applied(ctx context.Context) error {
	b.late = b.v.within(ctx, "not all nodes have applied what the others have written", func(ctx context.Context) error {
		return b.v.await(ctx, b.group.Barrier)
	})
	return b.late
}

// compare compares one batch, and then waits as the rate limit requires. It returns false if the round cannot continue.
func (b *batches) compare(ctx context.Context, sets []bykey.RowSet, first []contested) bool {
	v, on := b.v, b.v.kept
	if err := v.compare(ctx, b.group.Seen, on, sets, b.applied); err == nil {
		b.failure = cmp.Or(b.failure, v.restore(ctx, on, first))
	} else {
		v.restoreLater(first)
		ofMesh := b.late != nil || ctx.Err() != nil
		b.failure = cmp.Or(b.failure, v.failed(sets, err, ofMesh, on.broken()))
		if ofMesh || on.broken() {
			return false
		}
	}
	err := b.keepRate(ctx, sets)
	b.failure = cmp.Or(b.failure, err)
	return err == nil
}

// keepRate adds these rows to the count, and waits as long as the rate limit, if any, requires.
func (b *batches) keepRate(ctx context.Context, sets []bykey.RowSet) error {
	rate := b.v.o.RowsPerSecond
	if rate == 0 {
		return ctx.Err()
	}
	for _, set := range sets {
		b.done += len(set.Keys)
	}
	return postgres.Pause(ctx, time.Duration(b.done)*time.Second/time.Duration(rate)-time.Since(b.began))
}
