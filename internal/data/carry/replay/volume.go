package replay

import (
	"context"

	"healer/topology"
)

// volume counts the bytes of the transactions that the target has committed. Transactions that were sent but not yet
// confirmed wait in the queue.
type volume struct{ queue []sized }

type sized struct {
	lsn   topology.LSN
	bytes int64
}

// sent adds a transaction to the end of the queue.
func (v *volume) sent(lsn topology.LSN, bytes int64) {
	if bytes > 0 {
		v.queue = append(v.queue, sized{lsn, bytes})
	}
}

// reached removes the transactions from the queue that the target's progress covers, and returns their size.
func (v *volume) reached(progress topology.LSN) (bytes int64) {
	n := 0
	for ; n < len(v.queue) && v.queue[n].lsn <= progress; n++ {
		bytes += v.queue[n].bytes
	}
	if n > 0 {
		v.queue = append(v.queue[:0], v.queue[n:]...)
	}
	return bytes
}

// finish ends a transaction that is applied.
func (r *replay) finish(ctx context.Context) error {
	r.volume.sent(r.tx.lsn, r.tx.bytes)
	err := r.target.Finish(ctx)
	r.report.Bytes += r.volume.reached(r.progress())
	return err
}
