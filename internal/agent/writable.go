package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"healer/internal/primary"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// usualLag is how many bytes a node may lag when its agent starts for the first time, and still count as caught up.
	usualLag = 1 << 20
	// If catching up takes longer than longCatchUp, it is repeated to cover what was written in the meantime.
	longCatchUp = 2 * time.Second
)

// writable tracks whether the agent's node may accept writes. After each absence or restart, a node has to catch up once. From
// then on it stays writable however far it lags, because each load balancer can set its own limit for lag.
type writable struct {
	*env
	// observer returns the current observer, which a reload may replace.
	observer func() *observer
	// file stores caughtUp. Without it, a node with a stopped link would lose its clients whenever its agent restarts.
	file string
	// changed is called when the result of whyNot may have changed. A signal on again makes follow check again.
	changed func()
	again   chan struct{}

	mu sync.Mutex
	// outside says why the node is outside the mesh according to the last observation. behind says why it has not caught up.
	outside, behind string
	// caughtUp is the identity of the server, if it has caught up and has not been absent since.
	caughtUp topology.Identity
}

func newWritable(e *env, o func() *observer, file string, changed func()) *writable {
	return &writable{env: e, observer: o, file: file, changed: changed, again: make(chan struct{}, 1), outside: "the mesh has not been observed yet"}
}

func (wr *writable) sight() primary.Sight { return wr.observer().sight() }

// whyNot returns why the node must not accept writes; empty if it may. It does not consider maintenance.
func (wr *writable) whyNot(s primary.Sight) string {
	if wr.witness {
		return "it is a witness"
	}
	wr.mu.Lock()
	defer wr.mu.Unlock()
	why := cmp.Or(s.Unwell(), wr.outside)
	if why != "" || wr.caughtUp.Known() && wr.caughtUp == s.Server() {
		return why
	}
	if !s.Server().Known() {
		return "its agent cannot log in to the server"
	}
	signal(wr.again)
	return cmp.Or(wr.behind, "it is catching up")
}

// lagging describes the node's lag if it is more than limit bytes; empty otherwise.
func (wr *writable) lagging(limit uint64) string {
	if lag, origin := primary.Lag(wr.observer().view.observation(), wr.node); lag > limit {
		return fmt.Sprintf("it is %d bytes behind %s", lag, origin)
	}
	return ""
}

// follow keeps the state up to date until ctx ends.
func (wr *writable) follow(ctx context.Context) {
	verdicts := wr.observer().detector.Watch(ctx)
	var catching task
	defer catching.stop()
	for first := true; ; {
		newer := wr.observer().view.newer()
		w, s := wr.observer().last(), wr.sight()
		if own, _ := w.Observation.Node(wr.node); own.Reachable && first {
			wr.recall(w, own)
			first = false
		}
		switch due := !first && wr.judge(w, s); {
		case !due:
			catching.stop()
		case !catching.running():
			catching.start(ctx, func(ctx context.Context) { wr.catchUp(ctx, s.Server()) })
		}
		wr.changed()
		again := wr.again
		if catching.running() || first {
			again = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		case <-verdicts:
		case <-again:
		}
	}
}

// recall decides whether the node has to catch up when its agent starts.
func (wr *writable) recall(w planner.World, own topology.NodeState) {
	var saved topology.Identity
	err := readJSON(wr.file, &saved)
	lag, _ := primary.Lag(w.Observation, wr.node)
	if !w.ComparisonPending(wr.node) && (saved == own.Identity || errors.Is(err, fs.ErrNotExist) && lag <= usualLag) {
		wr.setCaughtUp(own.Identity)
		return
	}
	wr.save(topology.Identity{})
}

// judge updates the state from an observation. It reports whether catching up is the only thing that keeps the node from being
// writable.
func (wr *writable) judge(w planner.World, s primary.Sight) bool {
	outside := primary.Outside(w, wr.node)
	if outside != "" || s.Absent() {
		wr.setCaughtUp(topology.Identity{})
	}
	wr.mu.Lock()
	defer wr.mu.Unlock()
	wr.outside = outside
	return outside == "" && s.Unwell() == "" && s.Server().Known() && wr.caughtUp != s.Server()
}

// catchUp waits until the server has applied what the running nodes have written.
func (wr *writable) catchUp(ctx context.Context, server topology.Identity) {
	waiting := func(_ planner.World, why string) {
		wr.mu.Lock()
		defer wr.mu.Unlock()
		wr.behind = "it is catching up: " + why
	}
	for last := time.Duration(1<<63 - 1); ; {
		began := time.Now()
		w, err := wr.await(ctx, catchUpGoal{origins: wr.providers, waiting: waiting})
		if err != nil {
			return
		}
		if took := time.Since(began); took > longCatchUp && took < last {
			last = took
			continue
		}
		// This observation is newer than the reconcile loop's, and may show that the node is outside the mesh after all.
		if primary.Outside(w, wr.node) == "" {
			wr.setCaughtUp(server)
			return
		}
		if postgres.Pause(ctx, activePause) != nil {
			return
		}
	}
}

// providers returns the nodes whose writes this node should currently be receiving.
func (wr *writable) providers(w planner.World) []string {
	own, _ := w.Observation.Node(wr.node)
	unanswered := wr.sight().Unanswered()
	return slices.DeleteFunc(wr.peers(), func(peer string) bool {
		n, _ := w.Observation.Node(peer)
		_, reads := own.From(peer)
		_, unknown := own.UnknownTo(peer)
		expected := !n.Reachable && w.State(peer) == planner.StateUp && !slices.Contains(unanswered, peer)
		return !reads && !unknown || !expected && !primary.Sends(w, peer, own)
	})
}

func (wr *writable) setCaughtUp(server topology.Identity) {
	wr.mu.Lock()
	was := wr.caughtUp
	wr.caughtUp, wr.behind = server, ""
	wr.mu.Unlock()
	if was != server {
		wr.changed()
		wr.save(server)
	}
}

func (wr *writable) save(server topology.Identity) {
	if err := writeJSON(wr.file, server); err != nil {
		wr.log.Warn("cannot save whether the node has caught up", "error", err)
	}
}
