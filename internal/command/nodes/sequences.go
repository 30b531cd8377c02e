package nodes

import (
	"context"
	"fmt"

	"healer/internal/sequences"
)

type sequenceSet = sequences.Set

// setSequences sets the node's sequences beyond the values in the replicated tables.
func (r *rebuild) setSequences(ctx context.Context) error {
	job := sequences.Job{Node: r.o.node, Peers: r.peers, Servers: r.Servers}
	for _, t := range r.tables {
		job.Tables = append(job.Tables, t.TableName)
	}
	done, err := sequences.Advance(ctx, job)
	r.result.Sequences = append(r.result.Sequences, done.Set...)
	r.result.Notes = append(r.result.Notes, done.Notes...)
	return err
}

func (r *rebuild) note(format string, args ...any) {
	r.result.Notes = append(r.result.Notes, fmt.Sprintf(format, args...))
}
