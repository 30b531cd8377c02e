package periodic

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// rig runs jobs in fake time, on a mesh that is observed at 0.5 s, 10.5 s and so on.
type rig struct {
	Runner
	began time.Time
	log   bytes.Buffer
}

// run calls look after each second, for that many seconds.
func (r *rig) run(t *testing.T, seconds int, look func(second int), jobs ...Job) {
	synctest.Test(t, func(t *testing.T) {
		var next atomic.Pointer[chan struct{}]
		next.Store(new(make(chan struct{})))
		r.began = time.Now()
		r.Agent = "n1"
		r.Log = slog.New(slog.NewTextHandler(&r.log, nil))
		r.Snapshot = func() planner.World { return planner.World{Now: time.Now()} }
		r.Newer = func() <-chan struct{} { return *next.Load() }
		var group sync.WaitGroup
		t.Cleanup(group.Wait)
		r.Start(t.Context(), &group, jobs)
		for second := range seconds {
			<-time.After(time.Second / 2)
			if second%10 == 0 {
				close(*next.Swap(new(make(chan struct{}))))
			}
			<-time.After(time.Second / 2)
			synctest.Wait()
			look(second + 1)
		}
	})
}

func TestWhenJobsRun(t *testing.T) {
	t.Parallel()
	const s = time.Second
	late := func(w planner.World) bool { return w.Now.Second() >= 15 }
	changes := func(w planner.World) string { return strconv.FormatBool(late(w)) }
	for name, c := range map[string]struct {
		job    Job
		result error
		takes  time.Duration
		want   []float64
	}{
		"by the clock":     {job: Job{Every: 12 * s, Retry: s}, want: []float64{12, 24}},
		"off":              {job: Job{Every: s, Off: true}},
		"each observation": {job: Job{Observed: true}, want: []float64{0.5, 10.5, 20.5}},
		"both":             {job: Job{Every: 12 * s, Observed: true}, want: []float64{0.5, 12.5, 24.5}},
		"on a change": {
			job: Job{Every: time.Hour, Observed: true, OnChange: changes}, want: []float64{0.5, 20.5},
		},
		"once it is allowed": {job: Job{Every: time.Hour, Observed: true, When: late}, want: []float64{20.5}},
		"failing":            {job: Job{Every: 20 * s, Retry: 4 * s}, result: io.EOF, want: []float64{20, 24, 28}},
		"unsettled":          {job: Job{Every: 20 * s, Retry: 6 * s}, result: ErrUnsettled, want: []float64{20, 26}},
		"slow":               {job: Job{Every: s, Rest: 10}, takes: s, want: []float64{1, 12, 23}},
		"hanging":            {job: Job{Every: s, Timeout: 9 * s}, takes: time.Hour, want: []float64{1, 11, 21}},
	} {
		var r rig
		var got []float64
		c.job.Run = func(ctx context.Context, w planner.World) error {
			got = append(got, w.Now.Sub(r.began).Seconds())
			return cmp.Or(postgres.Pause(ctx, c.takes), c.result)
		}
		hangs := func(ctx context.Context, _ planner.World) error { return postgres.Pause(ctx, time.Hour) }
		r.run(t, 30, func(int) {}, Job{Name: "hang", Every: s, Run: hangs}, c.job)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: it ran at %v, want %v", name, got, c.want)
		}
		if strings.Contains(r.log.String(), "cannot hang") {
			t.Errorf("%s: stopping counts as a failure: %s", name, &r.log)
		}
	}
}

// The job runs every 20 s. It fails (f), waits for a lock (l) or for DDL (b), passes (p), is skipped (s), finds a
// problem (x) or is not allowed (n). After each run the status has job_failing (J), the job's own finding (X), or none.
func TestWhatTheStatusShows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		results, want string
		logged        int
	}{
		{"fffffp", "...JJ.", 2},
		{"fffpff", "......", 2},
		{"fssffs", "....JJ", 2},
		{"ffffnf", "...J..", 3},
		{"bbbbb", ".....", 1},
		{"xxsp", "XXX.", 1},
		{strings.Repeat("l", 181), strings.Repeat(".", 180) + "J", 2},
	} {
		const every = 20
		var r rig
		result := func(w planner.World) byte { return c.results[int(w.Now.Sub(r.began).Seconds())/every-1] }
		got := ""
		look := func(second int) {
			switch found := r.Findings(); {
			case second%every != 0:
			case len(found) == 0:
				got += "."
			case found[0].Code == "agent_disk":
				got += "X"
			case found[0].Code == "job_failing" && found[0].Detail == "the agent of n1 cannot read: EOF":
				got += "J"
			}
		}
		r.run(t, every*len(c.results), look, Job{
			Name: "read", Every: every * time.Second,
			When: func(w planner.World) bool { return result(w) != 'n' },
			Run: func(_ context.Context, w planner.World) error {
				locked := &topology.Fault{Code: postgres.CodeLocked, Err: io.EOF}
				return map[byte]error{
					'f': io.EOF, 'l': locked, 'b': catalog.ErrBusy, 's': ErrSkipped, 'x': Found{Code: "agent_disk"},
				}[result(w)]
			},
		})
		if got != c.want || strings.Count(r.log.String(), "\n") != c.logged {
			t.Errorf("%s: got %s, want %s and %d lines in the log:\n%s", c.results, got, c.want, c.logged, &r.log)
		}
	}
}
