package soak

import (
	"context"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/chaos/internal/roaming"
	"healer/chaos/report"
)

// fencedRows replaces the code unconverted if the run proves that a fenced node wrote all those rows.
const fencedRows = "fenced_rows"

// awaitReleases waits until the releases of the roaming clients have committed, and returns when the last fault or
// release has ended. The clients then slow down, which makes the rest of the run cheaper.
func (r *roamers) awaitReleases(ctx context.Context, lastFault time.Duration) time.Duration {
	err := r.poll(ctx, healthyWithin, func(context.Context) (err error) {
		r.attempts, err = r.clients.Released()
		return err
	})
	if err != nil {
		r.violate("under_load", "%s after the last fault had ended: %v", healthyWithin, err)
	}
	if err != nil || len(r.attempts) == 0 {
		return lastFault
	}
	r.clients.Ease()
	return max(lastFault, r.attempts[len(r.attempts)-1].Ended)
}

// doubts returns the reasons of all agents if they report rows in doubt and nothing else.
func (r *roamers) doubts(ctx context.Context) string {
	var reasons []string
	err := r.lab.Cluster().Reports(ctx, func(s api.Status) error {
		reasons = append(reasons, s.Reasons...)
		return nil
	})
	if err != nil || slices.ContainsFunc(reasons, func(why string) bool { return !strings.Contains(why, unconverted) }) {
		return ""
	}
	return strings.Join(reasons, "\n")
}

// orDoubts returns a condition that also holds when Healer keeps asking a person to check rows, and records that.
func (r *roamers) orDoubts(healthy func(context.Context) error) func(context.Context) error {
	since := time.Now()
	return func(ctx context.Context) error {
		err := healthy(ctx)
		r.doubted = ""
		said := ""
		if err != nil {
			said = r.doubts(ctx)
		}
		if said == "" {
			since = time.Now()
		}
		if time.Since(since) < secondThoughts {
			return err
		}
		r.doubted = said
		return nil
	}
}

// judgeReleases compares the nodes' schemas, and finds out who wrote the rows in doubt.
func (r *roamers) judgeReleases(ctx context.Context) {
	r.attempts, _ = r.clients.Released() // awaitReleases has reported the error
	if roaming.OnlyFenced(r.doubted, r.history.LateWrites(r.attempts)) {
		r.out.Run.NeedsPerson = []string{fencedRows}
	}
	if err := r.patiently(r.sameShape)(ctx); err != nil {
		r.violate("release", "%v", err)
	}
}

func (r *roamers) sameShape(ctx context.Context) error {
	return r.alike(ctx, `md5(string_agg(line, ',' order by line))`, roaming.Shape)
}

func (r *roamers) countReleases(line *report.Result) {
	for _, a := range r.attempts {
		if a.Committed() {
			line.Releases++
		} else {
			line.Retries++
		}
	}
	for _, w := range r.history.LateWrites(r.attempts) {
		line.LateWrites++
		if w.Fenced {
			line.Unsent++
		}
	}
}
