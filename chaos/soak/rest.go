package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/events"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
)

// This file has the waits for a cluster at rest.

// survivors returns the nodes that are running at the end.
func (r *run) survivors() []string {
	return slices.DeleteFunc(r.lab.Names(), func(n string) bool { return slices.Contains(r.s.Expect.Lost, n) })
}

// settle lets the cluster come to rest, once.
func (r *run) settle(ctx context.Context) {
	if r.rested {
		return
	}
	r.rested = true
	if err := r.settled(ctx); err != nil {
		r.violate("settled", "%s after the last fault had ended: %v", r.lim.Settle, err)
	}
}

// settled waits until nothing more is expected to happen. Missing events are found when
// the events are judged.
func (r *run) settled(ctx context.Context) error {
	if len(r.out.Violations) > 0 || len(r.out.Run.NeedsPerson) > 0 {
		return nil // the application has waited long enough
	}
	at := r.lab.Healthy
	if len(r.s.Expect.Lost) > 0 {
		at = r.concluded
	}
	if err := r.await(ctx, r.orPerson(r.operating(at))); err != nil || len(r.out.Run.NeedsPerson) > 0 {
		return err
	}
	// An agent's status may be healthy, or refused, before the event about it is
	// received.
	expected, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	r.hub.awaitAll(expected, r.s.Expect)
	if err := r.compared(ctx); err != nil {
		return err
	}
	equal, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	return r.lab.Mesh().WaitCaughtUp(equal, r.survivors()...)
}

// await waits for a condition for as long as the cluster may take to settle.
func (r *run) await(ctx context.Context, cond func(context.Context) error) error {
	return localcluster.AwaitWithin(ctx, r.lim.Settle, r.telling(cond))
}

// patiently limits one try of a condition that reads the servers.
func (r *run) patiently(cond func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, r.lim.Patience)
		defer cancel()
		return cond(ctx)
	}
}

// telling returns a condition that says now and then why it does not hold yet.
func (r *run) telling(cond func(context.Context) error) func(context.Context) error {
	const every = 5 * time.Second
	told := time.Now()
	return func(ctx context.Context) error {
		err := cond(ctx)
		if err != nil && time.Since(told) > every {
			told = time.Now()
			r.log("waiting: %.200v", err) // the whole of it comes if the wait fails
		}
		return err
	}
}

// secondThoughts is how long Healer has, with all nodes back, to decide what it had left to a person.
const secondThoughts = 15 * time.Second

// orPerson returns a condition that also holds when Healer keeps waiting for a person, and records that.
func (r *run) orPerson(rests func(context.Context) error) func(context.Context) error {
	since := time.Now()
	return func(ctx context.Context) error {
		err := rests(ctx)
		needs := check.NeedsPerson(r.hub.all())
		if err == nil || len(needs) == 0 || len(r.out.Run.Decisions) > 0 {
			since = time.Now()
		} else if time.Since(since) > min(secondThoughts, r.lim.Settle/2) {
			r.out.Run.NeedsPerson, err = needs, nil
		}
		return err
	}
}

// compared waits until every row that was changed silently is equal again, on healthy nodes.
func (r *run) compared(ctx context.Context) error {
	if !r.s.Verify || len(r.s.Expect.Lost) > 0 {
		return nil
	}
	return r.await(ctx, func(ctx context.Context) error {
		all, err := r.lab.Past(ctx)
		if err != nil {
			return err
		}
		if left := check.Unfound(check.Run{Start: r.out.Run.Start, Faults: r.line.faults(), Events: all}); len(left) > 0 {
			return errors.New(left[0])
		}
		return errors.Join(r.lab.Healthy(ctx), r.alike(ctx, `md5(string_agg(id || v, ',' order by id))`, fault.Drift))
	})
}

// alike: every server has the same digest of a table.
func (r *run) alike(ctx context.Context, digest, table string) error {
	has := map[string]string{}
	for _, n := range r.lab.Names() {
		got, err := r.lab.SQL(n).Texts(ctx, `select `+digest+` from `+table)
		if err != nil {
			return err
		}
		has[got[0]] = n
	}
	if len(has) > 1 {
		return fmt.Errorf("%s is not the same on %s", table, strings.Join(slices.Sorted(maps.Values(has)), " and "))
	}
	return nil
}

// concluded: each node that stays lost was recovered from or refused.
func (r *run) concluded(context.Context) error {
	for _, n := range r.s.Expect.Lost {
		if !slices.ContainsFunc(r.hub.all(), func(e events.Event) bool {
			return e.Subject == n && slices.Contains([]events.Kind{events.RecoveryVerified, events.RecoveryIncomplete, events.RecoveryRefused}, e.Kind())
		}) {
			return fmt.Errorf("the loss of %s was neither recovered from nor refused", n)
		}
	}
	return nil
}

// poll tries a condition until it holds, and begins no further try after the limit.
func (r *run) poll(ctx context.Context, limit time.Duration, cond func(context.Context) error) error {
	deadline := time.Now().Add(limit)
	cond = r.telling(cond)
	err := cond(ctx)
	for err != nil && beat.Sleep(ctx, pollHealth) && time.Now().Before(deadline) {
		err = cond(ctx)
	}
	return err
}

// statusText returns the statuses of all agents that answer, as JSON with one value a line. A run that is kept has the last ones.
func (r *run) statusText(ctx context.Context) string {
	var text strings.Builder
	out := json.NewEncoder(&text)
	out.SetIndent("", " ")
	for _, n := range r.lab.Names() {
		if s, err := r.lab.Cluster().Status(ctx, n); err == nil {
			_ = out.Encode(s) // it has just been decoded
		}
	}
	r.out.status = text.String()
	return r.out.status
}

// hearQuestions records which of these questions to a person the statuses have, and returns the statuses.
func (r *run) hearQuestions(ctx context.Context, codes ...string) string {
	said := r.statusText(ctx)
	for _, code := range codes {
		if strings.Contains(said, code) {
			r.needs(code)
		}
	}
	return said
}
