// Package periodic runs the table of an agent's recurring jobs, and reports those that keep failing.
package periodic

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A job is reported once it has failed minFailures times in a row, and for patience. By then the detector has judged
// a server that does not answer, which ends the jobs that need it.
const (
	minFailures = 3
	patience    = time.Minute
	// lockPatience applies to a job that waits for a table, which a migration may hold for that long.
	lockPatience = time.Hour
)

var (
	// ErrSkipped is returned by a job that had nothing to do. Its last result stands.
	ErrSkipped = errors.New("the job had nothing to do")
	// ErrUnsettled is returned by a job that has succeeded, but wants to run again after Job.Retry.
	ErrUnsettled = errors.New("the job expects a change")
)

// Found is returned by a check that has found a problem. The status shows it at once, until the check passes.
type Found topology.Finding

func (f Found) Error() string { return f.Detail }

// Job is one row of the table. It needs Name, Run, and Every or Observed.
type Job struct {
	// Name is unique, and completes the words "the agent cannot".
	Name string
	// Off is true if the configuration has no use for the job.
	Off bool

	// Every is the pause before a run. Retry replaces it unless the last run has succeeded.
	Every, Retry time.Duration
	// Rest makes the pause at least this many times as long as the last run took.
	Rest int
	// OnChange ends the pause as soon as its result differs from that at the last run.
	OnChange func(planner.World) string
	// Observed makes each run also wait for a new observation. The first run waits for nothing else.
	Observed bool

	// When is the condition. While it is false the job does not run, and has no finding.
	When func(planner.World) bool
	// Timeout limits one run. A job without one limits its own steps.
	Timeout time.Duration
	// Run does the work once, on the latest snapshot.
	Run func(context.Context, planner.World) error
}

// Runner runs jobs. It is safe for concurrent use.
type Runner struct {
	Agent string
	// Snapshot returns the latest observation, and Newer a channel that is closed when there is another.
	Snapshot func() planner.World
	Newer    func() <-chan struct{}
	Log      *slog.Logger

	mu      sync.Mutex
	failing map[string]series
}

// series is the failures of a job since it has last succeeded.
type series struct {
	since   time.Time
	count   int
	finding topology.Finding
}

// Start runs the jobs until ctx ends. Each has a goroutine in the group, so that one that hangs delays no other.
func (r *Runner) Start(ctx context.Context, group *sync.WaitGroup, jobs []Job) {
	newer := r.Newer()
	for _, j := range jobs {
		if !j.Off {
			group.Go(func() { r.repeat(ctx, j, newer) })
		}
	}
}

func (r *Runner) repeat(ctx context.Context, j Job, newer <-chan struct{}) {
	var seen string
	for pause := j.idlePause(); ; {
		r.pause(ctx, j, pause, seen)
		if j.Observed {
			select {
			case <-ctx.Done():
			case <-newer:
			}
		}
		if ctx.Err() != nil {
			return
		}
		newer = r.Newer()
		w := r.Snapshot()
		if j.OnChange != nil {
			seen = j.OnChange(w)
		}
		pause = r.once(ctx, j, w)
	}
}

// idlePause is the pause of a job that has not run.
func (j Job) idlePause() time.Duration {
	if j.Observed {
		return 0
	}
	return j.Every
}

func (r *Runner) pause(ctx context.Context, j Job, length time.Duration, seen string) {
	ctx, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	for ctx.Err() == nil {
		var newer <-chan struct{}
		if j.OnChange != nil {
			newer = r.Newer()
			if j.OnChange(r.Snapshot()) != seen {
				return
			}
		}
		select {
		case <-ctx.Done():
		case <-newer:
		}
	}
}

// once runs a job if its condition holds, and returns the pause that follows.
func (r *Runner) once(ctx context.Context, j Job, w planner.World) time.Duration {
	if j.When != nil && !j.When(w) {
		r.Note(j.Name, nil)
		return j.idlePause()
	}
	began := time.Now()
	err := j.runLimited(ctx, w)
	if ctx.Err() == nil {
		r.Note(j.Name, err)
	}
	pause := j.Every
	if err != nil {
		pause = cmp.Or(j.Retry, j.Every)
	}
	return max(pause, time.Duration(j.Rest)*time.Since(began))
}

func (j Job) runLimited(ctx context.Context, w planner.World) error {
	if j.Timeout == 0 {
		return j.Run(ctx, w)
	}
	ctx, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	return j.Run(ctx, w)
}

// Note records the result of a run. Loops that set their own pace call it too.
func (r *Runner) Note(job string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case errors.Is(err, ErrSkipped):
	case err == nil, errors.Is(err, ErrUnsettled):
		delete(r.failing, job)
	default:
		if r.failing == nil {
			r.failing = map[string]series{}
		}
		r.failing[job] = r.extend(r.failing[job], job, err)
	}
}

// extend adds a failure to a series. It logs the first one, and the one that the status begins to show.
func (r *Runner) extend(was series, job string, err error) series {
	s := series{since: cmp.Or(was.since, time.Now()), count: was.count + 1}
	const lockNotAvailable = "55P03"
	locked := errors.Is(err, catalog.ErrBusy) || postgres.Is(err, postgres.CodeLocked, lockNotAvailable)
	switch found, is := errors.AsType[Found](err); {
	case is:
		s = series{finding: topology.Finding(found)}
	case s.count == 1:
		r.Log.Warn("cannot "+job+"; will retry", "error", err)
	case locked && time.Since(s.since) < lockPatience:
	case s.count >= minFailures && time.Since(s.since) >= patience:
		why, hint := topology.Explained(err)
		s.finding = codes.New("job_failing").
			Remedy(cmp.Or(hint, codes.Remedy("job_failing"))).
			Findingf("the agent of %s cannot %s: %s", r.Agent, job, strings.Join(strings.Fields(why), " "))
	}
	if s.finding.Code != "" && s.finding.Code != was.finding.Code {
		r.Log.Error(s.finding.Detail, "remedy", s.finding.Remedy)
	}
	return s
}

// Findings returns what checks have found, and the jobs that keep failing.
func (r *Runner) Findings() (out []topology.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, job := range slices.Sorted(maps.Keys(r.failing)) {
		if f := r.failing[job].finding; f.Code != "" {
			out = append(out, f)
		}
	}
	return out
}
