package recovery

import (
	"context"
	"slices"
	"sync"
	"time"

	"healer/config"
	"healer/detector"
	"healer/postgres/probe"
)

const (
	// look is the pause between two queries to a server, answer their time limit: a busy server is
	// not a lost one.
	look, answer = time.Second, 5 * time.Second
	// patience is how long a server may be silent before it counts as lost. If it is not lost, the
	// plan only goes on without it.
	patience = 10 * time.Second
)

// lookout finds the servers that do not answer during a recovery, in place of an agent's detector.
type lookout struct {
	mu    sync.Mutex
	heard map[string]time.Time
	loops sync.WaitGroup
	stop  context.CancelFunc
}

// watch starts the queries. The servers in lost count as lost until they answer.
func watch(ctx context.Context, c *config.Config, lost []string) (*lookout, error) {
	ctx, stop := context.WithCancel(ctx)
	l := &lookout{heard: map[string]time.Time{}, stop: stop}
	for _, n := range c.Nodes {
		p, err := probe.New(n.DSN)
		if err != nil {
			l.close()
			return nil, err
		}
		if !slices.Contains(lost, n.Name) {
			l.hear(n.Name)
		}
		l.loops.Go(func() { l.ask(ctx, n.Name, p) })
	}
	return l, nil
}

// ask queries one server repeatedly, in one session as long as that lasts.
func (l *lookout) ask(ctx context.Context, node string, p detector.Prober) {
	tick := time.NewTicker(look)
	defer tick.Stop()
	var session detector.Session
	defer func() {
		if session != nil {
			session.Close()
		}
	}()
	for {
		limited, cancel := context.WithTimeout(ctx, answer)
		var err error
		if session == nil {
			session, err = p.Connect(limited, answer, func() {})
		} else {
			err = session.Ping(limited)
			if err != nil {
				session.Close()
				session = nil
			}
		}
		cancel()
		if err == nil {
			l.hear(node)
		} else {
			session = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (l *lookout) hear(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heard[node] = time.Now()
}

// lost returns those of the nodes that do not answer, in their order.
func (l *lookout) lost(nodes []string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []string
	for _, n := range nodes {
		if time.Since(l.heard[n]) > patience {
			out = append(out, n)
		}
	}
	return out
}

func (l *lookout) close() {
	l.stop()
	l.loops.Wait()
}
