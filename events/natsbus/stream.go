package natsbus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/internal/concurrent/beat"
)

// What the stream keeps, when Healer makes it. If it exists already, only its
// replicas are changed: its limits are then the operator's.
const (
	streamMaxAge   = 30 * 24 * time.Hour
	streamMaxBytes = 256 << 20

	// apiTimeout bounds a request that changes something in JetStream,
	// readTimeout one that only reads. Without a leader JetStream does not
	// answer, so a short timeout finds a new leader soon.
	apiTimeout  = 3 * time.Second
	readTimeout = time.Second
	// codeNoPeers is JSClusterNoPeersErrF: too few servers for the replicas.
	codeNoPeers jetstream.ErrorCode = 10005
	// codeNoReplicas is JSStreamReplicasNotSupportedErr: a server alone.
	codeNoReplicas jetstream.ErrorCode = 10074
)

// stream makes the cluster's stream, and again when it is gone.
type stream struct {
	js   jetstream.JetStream
	name string
	want jetstream.StreamConfig
	log  *slog.Logger
	// recheck makes keep check the stream now. keep notifies retry when the stream
	// accepts events again.
	recheck chan struct{}
	retry   chan<- struct{}
	// alone is set if the stream's server is in no cluster. Only keep uses it.
	alone bool

	mu       sync.Mutex
	ready    bool
	replicas int
	problem  string
	// since is when the problem began, warned whether it was logged. An election of
	// a new leader usually ends within stuckAfter, and is not logged.
	since  time.Time
	warned bool
}

func newStream(c *Client, replicas int, recheck chan struct{}, retry chan<- struct{}) *stream {
	name := events.Stream(c.cluster)
	return &stream{
		js: c.js, name: name, log: c.log, recheck: recheck, retry: retry,
		problem: "stream " + name + " was not found yet",
		want: jetstream.StreamConfig{
			Name: name, Description: "Healer's events of the cluster " + c.cluster,
			Subjects: []string{events.SubjectPrefix(c.cluster) + ">"},
			Storage:  jetstream.FileStorage, Replicas: replicas,
			Retention: jetstream.LimitsPolicy, Discard: jetstream.DiscardOld,
			MaxAge: streamMaxAge, MaxBytes: streamMaxBytes,
			Duplicates: DuplicateWindow, AllowDirect: true,
		},
	}
}

// state returns what keep last found.
func (s *stream) state() (ready bool, replicas int, problem string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ready, s.replicas, s.problem
}

// check makes keep check the stream now.
func (s *stream) check() { beat.Signal(s.recheck) }

// keep checks the stream until ctx ends: often while something is wrong or it has
// too few replicas, and every minute otherwise.
func (s *stream) keep(ctx context.Context) {
	wait := &backoff.ExponentialBackOff{InitialInterval: 200 * time.Millisecond, RandomizationFactor: 0.2, Multiplier: 1.5, MaxInterval: 3 * time.Second}
	for {
		replicas, err := s.ensure(ctx)
		if ctx.Err() != nil {
			return
		}
		s.note(replicas, err)
		next := time.Minute
		switch {
		case err != nil:
			next = wait.NextBackOff()
		case replicas < s.want.Replicas && !s.alone:
			next = 5 * time.Second
		}
		if err == nil {
			wait.Reset()
		}
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-s.recheck:
		}
		timer.Stop()
	}
}

// note remembers and logs what was found, each change once.
func (s *stream) note(replicas int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was, wasReplicas := s.ready, s.replicas
	if replicas > 0 {
		s.replicas = replicas
	}
	if err == nil {
		s.ready, s.problem, s.since, s.warned = true, "", time.Time{}, false
		if !was || wasReplicas != replicas {
			s.log.Info("stream is ready", "stream", s.name, "replicas", replicas, "wanted", s.want.Replicas)
			beat.Signal(s.retry)
		}
		return
	}
	s.ready, s.problem = false, err.Error()
	if s.since.IsZero() {
		s.since = time.Now()
	}
	if !s.warned && time.Since(s.since) > stuckAfter {
		s.warned = true
		s.log.Warn("the NATS stream is not ready; events are kept and will be sent again", "stream", s.name, "error", err)
	}
}

// ensure makes the stream if it is missing, and corrects the number of its replicas.
// It returns how many it has, and an error when it accepts no events.
func (s *stream) ensure(ctx context.Context) (int, error) {
	st, err := s.find(ctx)
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return s.create(ctx)
	}
	if err != nil {
		return 0, explain(err)
	}
	info := st.CachedInfo()
	have := info.Config
	if !slices.Contains(have.Subjects, s.want.Subjects[0]) {
		return 0, fmt.Errorf("NATS stream %s is already used by a cluster with a similar name, for the subjects %v: choose another name for `cluster` in this configuration file, or delete the stream if its events are no longer needed", s.name, have.Subjects)
	}
	if info.Cluster != nil && info.Cluster.Leader == "" {
		return have.Replicas, fmt.Errorf("NATS stream %s, which stores Healer's events, currently has no leader: "+
			"a majority of its NATS servers must be running and connected", s.name)
	}
	s.alone = info.Cluster == nil || info.Cluster.Name == "" && len(info.Cluster.Replicas) == 0
	right := have
	right.Replicas = max(have.Replicas, s.want.Replicas)
	if s.alone {
		// A single server of version 2.9 accepts an update to more replicas, and then does not load the stream at its
		// next start. Agents before release 0.8 have made such updates.
		right.Replicas = 1
	}
	if right.Replicas == have.Replicas {
		return have.Replicas, nil
	}
	if _, err := s.js.UpdateStream(ctx, right); err != nil {
		s.log.Debug("stream cannot change its replicas yet", "stream", s.name, "replicas", have.Replicas, "wanted", right.Replicas, "error", err)
		return have.Replicas, nil
	}
	return right.Replicas, nil
}

// find returns the stream as it is.
func (s *stream) find(ctx context.Context) (jetstream.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return s.js.Stream(ctx, s.name)
}

// create makes the stream with as many replicas as there are servers for, so that a
// cluster can be set up node by node.
func (s *stream) create(ctx context.Context) (int, error) {
	cfg := s.want
	for {
		st, err := s.js.CreateStream(ctx, cfg)
		if err == nil {
			return st.CachedInfo().Config.Replicas, nil
		}
		var api *jetstream.APIError
		few := errors.As(err, &api) && (api.ErrorCode == codeNoPeers || api.ErrorCode == codeNoReplicas)
		if !few || cfg.Replicas == 1 {
			return 0, explain(err)
		}
		cfg.Replicas--
	}
}

// explain describes a failed request to JetStream for an operator.
func explain(err error) error {
	switch {
	case errors.Is(err, nats.ErrReconnectBufExceeded), errors.Is(err, nats.ErrDisconnected):
		return errors.New("not connected to NATS")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, nats.ErrNoResponders):
		return fmt.Errorf("NATS JetStream does not answer, probably because fewer than a majority of its servers are connected: %w", err)
	case errors.Is(err, jetstream.ErrJetStreamNotEnabled), errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
		return fmt.Errorf("the NATS server has no JetStream; enable it, or use the embedded server: %w", err)
	}
	return fmt.Errorf("JetStream: %w", err)
}
