package wal

import (
	"cmp"
	"context"
	"io"
)

// OpenStored returns a Stream of a node's transactions that come from no server. read passes their messages to emit.
func OpenStored(ctx context.Context, node string, read func(emit func(message []byte) error) error) *Stream {
	ctx, cancel := context.WithCancel(ctx)
	w := &walsender{
		opts: StreamOptions{Node: node}, cancel: cancel,
		chunks: make(chan chunk, chunksAhead), spare: make(chan chunk, chunksAhead), done: make(chan struct{}),
	}
	go func() {
		defer close(w.done)
		r := &receiver{from: w}
		err := read(func(message []byte) error { return r.queue(ctx, message) })
		r.out.err = cmp.Or(err, io.EOF)
		_ = r.deliver(ctx) // it fails only if nobody reads any more
	}()
	return &Stream{walsender: w, until: endless}
}
