package member

import (
	"context"
	"slices"
	"strings"

	"healer/config"
	"healer/executor"
	"healer/internal/data/sequences"
)

func (r *run) sequenceJob() sequences.Job {
	job := sequences.Job{Node: r.node, Peers: r.peers, Servers: r.Servers, OneWriter: r.Config.Writers == config.WritersPrimary, Kept: r.Fill.Restore}
	for _, t := range r.tables {
		job.Tables = append(job.Tables, t.TableName)
	}
	return job
}

// setSequences sets the node's sequences beyond the values in the replicated tables.
func (r *run) setSequences(ctx context.Context) (executor.Result, error) {
	done, err := sequences.Advance(ctx, r.sequenceJob())
	for _, set := range done.Set {
		earlier := func(s sequences.Set) bool { return s.Sequence == set.Sequence }
		r.result.Sequences = append(slices.DeleteFunc(r.result.Sequences, earlier), set)
	}
	for _, note := range done.Notes {
		r.note("%s", note)
	}
	return executor.Result{Evidence: strings.Join(done.Notes, "; "), Figures: map[string]int64{"sequences": int64(len(done.Set))}}, err
}

// allotSequences gives the sequences of a new node their own series of numbers, and then calls setSequences.
func (r *filling) allotSequences(ctx context.Context) (executor.Result, error) {
	if err := r.makeRoom(ctx); err != nil {
		return executor.Result{}, err
	}
	if err := r.define(ctx, r.node, r.allotting); err != nil {
		return executor.Result{}, err
	}
	return r.setSequences(ctx)
}

// makeRoom changes the peers' sequences to leave numbers free for the node, and allots these to it.
func (r *filling) makeRoom(ctx context.Context) error {
	if len(r.crowded) == 0 {
		return nil
	}
	for _, c := range r.crowded {
		for peer := range c.SQL {
			if err := r.define(ctx, peer, []string{c.Statements(peer)}); err != nil {
				return err
			}
		}
	}
	return r.allot(ctx)
}
