package demo

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"healer/events"
	"healer/internal/command/cli"
	"healer/internal/command/demo/show"
	"healer/internal/command/demo/workload"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// clusterName is the name of the demo's cluster in events and subjects.
const clusterName = "demo"

// ErrInterrupted is the error of an interrupted run.
var ErrInterrupted = errors.New("interrupted")

// ErrNotConverged is the error if the nodes differ at the end.
var ErrNotConverged = errors.New("the demo failed: the nodes do not have the same rows")

// run is one run of the demo.
type run struct {
	opts  Options
	begin time.Time
	view  show.Presenter

	dir     string
	cluster *localcluster.Cluster
	work    *workload.Workload
	watch   watcher
	killed  time.Time
	burst   workload.Burst
	gap     []int64 // its customers, which nobody deletes
	signUps *workload.SignUps
	atKill  []workload.Stats
	report  Report
	cleanup []func()

	mu    sync.Mutex
	lives map[string]show.Life
}

// Run runs the demo with valid options, shows it, and stops everything that it has started. The error is nil only if
// every row of every table is equal on every node. A signal, or the end of ctx, ends it at any
// time.
func Run(ctx context.Context, o Options, io IO) (Report, error) {
	caller := ctx
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	interrupt := func() { cancel(ErrInterrupted) }
	signalled, stopSignals := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stopSignals()
	context.AfterFunc(signalled, interrupt)

	r := &run{opts: o, begin: time.Now(), report: newReport(o), lives: map[string]show.Life{}}
	r.view = r.presenter(io, interrupt)
	defer r.end()
	err := r.story(ctx)
	if err != nil && (caller.Err() != nil || errors.Is(context.Cause(ctx), ErrInterrupted)) {
		err = ErrInterrupted
	}
	r.conclude(err)
	return r.report, errors.Join(err, r.finish(ctx, io, err))
}

// presenter chooses the output: standard output is reserved for JSON if that is wanted.
func (r *run) presenter(io IO, interrupt func()) show.Presenter {
	switch {
	case r.opts.JSON:
		return show.NewPlain(io.Err)
	case io.Live:
		return show.NewLive(show.LiveOptions{
			In: io.In, Out: io.Out, Title: r.title(), Nodes: r.opts.names(), Start: r.begin, Interrupt: interrupt,
		})
	default:
		return show.NewPlain(io.Out)
	}
}

func (r *run) title() string {
	version := ""
	if inst, err := localpg.Find(r.opts.Major); err == nil {
		version = " " + inst.Version
	}
	return fmt.Sprintf("heals the loss of %s · PostgreSQL%s · %d nodes", r.opts.Kill, version, r.opts.Nodes)
}

// conclude completes the report and shows it.
func (r *run) conclude(err error) {
	r.report.Events = r.watch.count()
	r.report.TookMS = time.Since(r.begin).Milliseconds()
	if r.work != nil {
		for _, s := range r.work.Stats() {
			r.report.Written[s.Node] = s.Transactions
		}
	}
	if err != nil && !errors.Is(err, ErrNotConverged) {
		r.report.Error = err.Error()
	}
	r.view.Show(show.Result{At: r.now(), Good: err == nil, Lines: r.report.lines()})
}

// finish restores the terminal, writes the JSON, and keeps the cluster running if asked to.
func (r *run) finish(ctx context.Context, io IO, failed error) error {
	err := r.view.Close()
	if r.opts.JSON {
		err = errors.Join(err, cli.WriteJSON(io.Out, r.report))
		io.Out = io.Err
	}
	if !r.opts.Keep || r.cluster == nil || ctx.Err() != nil {
		if failed != nil && !errors.Is(failed, ErrInterrupted) && r.cluster != nil {
			fmt.Fprintln(io.Err, r.cluster.Tails(15)) // the logs are about to be removed
		}
		return err
	}
	return errors.Join(err, r.keep(ctx, io.Out))
}

// onEnd registers a function that stops something.
func (r *run) onEnd(f func()) { r.cleanup = append(r.cleanup, f) }

// end calls them in reverse order, also after a panic.
func (r *run) end() {
	for _, stop := range slices.Backward(r.cleanup) {
		stop()
	}
	_ = r.view.Close()
}

func (r *run) now() show.Stamp { return show.Stamp(time.Since(r.begin)) }

func (r *run) note(format string, args ...any) {
	r.view.Show(show.Note{At: r.now(), Text: fmt.Sprintf(format, args...)})
}

// life changes a node's state, and shows it.
func (r *run) life(node string, change func(*show.Life)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.lives[node]
	l.Node, l.At = node, r.now()
	change(&l)
	r.lives[node] = l
	r.view.Show(l)
}

// saw is called with every event from NATS.
func (r *run) saw(e events.Event) {
	if r.opts.onEvent != nil {
		r.opts.onEvent(e)
	}
	r.watch.arrived(e)
	r.view.Show(show.Happened{At: r.now(), Event: e})
	verdict, ok := map[events.Kind]string{
		events.NodeSuspected: "suspected", events.NodeRefuted: "alive", events.NodeFailed: "failed",
		events.NodeReturned: "returned", events.NodeRejoined: "rejoined",
	}[e.Kind()]
	if ok {
		r.life(e.Subject, func(l *show.Life) { l.Verdict = verdict })
	}
}
