package userapp

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"healer/chaos/internal/trial"
	"healer/chaos/workload"
	"healer/internal/concurrent/beat"
)

const probeTable = workload.Namespace + ".probe"

// Schema returns the probes' table.
func Schema() []string {
	return []string{`create table ` + probeTable + ` (id uuid primary key default gen_random_uuid())`}
}

// Options describe an application and its cluster.
type Options struct {
	trial.Commands
	Nodes []Node
	// OneWriter is set if there is one client, which follows the primary.
	OneWriter bool
	// Serves reports whether a node's agent lets clients write to it.
	Serves func(ctx context.Context, node string) bool
	// Dir gets the commands' output, in files *.out.
	Dir string
	// Limit is how long the set-up or a check may take.
	Limit time.Duration
}

// App is a user's application.
type App struct {
	o     Options
	seats []*seat
}

// New returns an application that has not run anything yet.
func New(o Options) *App {
	a := &App{o: o}
	if o.OneWriter {
		a.seats = []*seat{{app: a, name: "primary", nodes: o.Nodes}}
		return a
	}
	for i, n := range o.Nodes {
		a.seats = append(a.seats, &seat{app: a, name: n.Name, nodes: o.Nodes[i : i+1]})
	}
	return a
}

func (a *App) log(name string) string { return filepath.Join(a.o.Dir, name+".out") }

func (a *App) runLimited(ctx context.Context, n Node, command, log string) error {
	late := fmt.Errorf("it has not ended within %s, the time of --settle", a.o.Limit)
	ctx, cancel := context.WithTimeoutCause(ctx, a.o.Limit, late)
	defer cancel()
	return n.run(ctx, command, a.log(log))
}

// SetUp runs the set-up, if there is one, on the first node.
func (a *App) SetUp(ctx context.Context) error {
	if a.o.Setup == "" {
		return nil
	}
	if err := a.runLimited(ctx, a.o.Nodes[0], a.o.Setup, "setup"); err != nil {
		return fmt.Errorf("%w, because the set-up has failed: %w", ErrCommand, err)
	}
	return nil
}

// Check runs the check on a node.
func (a *App) Check(ctx context.Context, n Node) error {
	return a.runLimited(ctx, n, a.o.Check, n.Name+".check")
}

// Clients returns those of the seats. When their context ends, so does all that they have started.
func (a *App) Clients() (all []func(context.Context)) {
	for _, s := range a.seats {
		all = append(all, s.keep)
	}
	return all
}

// AwaitWrites waits until every client's node takes writes, and the application has then changed a row. With flawless,
// no client may fail.
func (a *App) AwaitWrites(ctx context.Context, limit time.Duration, flawless bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	since := time.Now()
	for {
		var closed, failure error
		var wrote bool
		for _, s := range a.seats {
			now := s.state()
			wrote = wrote || now.changed.After(since)
			if now.probed.Before(since) {
				closed = fmt.Errorf("%s has taken no writes for %s", s, limit)
			}
			if now.failure != nil {
				failure = fmt.Errorf("the client on %s has failed: %w", s, now.failure)
			}
		}
		switch {
		case flawless && failure != nil:
			return failure
		case closed == nil && wrote:
			return nil
		case beat.Sleep(ctx, probeEvery):
		case closed != nil:
			return closed
		default:
			return errors.Join(fmt.Errorf("the clients have changed no row for %s", limit), failure)
		}
	}
}

// Count adds the pauses and the failures of the clients, which must have stopped, to a verdict.
func (a *App) Count(v *trial.Verdict) {
	v.PausesMS = map[string]int64{}
	for _, s := range a.seats {
		v.PausesMS[s.name] = s.state().pause.Milliseconds()
		v.ClientFailures += s.state().failures
	}
}
