package drift

import (
	"cmp"
	"context"
	"errors"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/tablelock"
	"healer/topology"
)

// Nodes are polled in steps of increasing cost. A node whose WAL does not grow is not queried at all. Otherwise catalog.Activity
// is read, which costs the same for any schema. If that has changed, the schema's hash (catalog.Sign) is read, and if the hash
// has changed, the schema itself.
const (
	// signEvery is how often the hash is read even if the statistics show no activity, because statistics lag. The other three
	// values limit the load: these periodic reads may take 1/signShare of the time, reads of the hash after catalog activity
	// (such as temporary tables) 1/activeShare, and reads of the schema 1/readShare.
	signEvery   = 30 * time.Second
	signShare   = 1000
	activeShare = 50
	readShare   = 4
	// longestPause caps the pauses that result from those limits, because a server may have been slow for unrelated reasons.
	longestPause = 5 * time.Second
	// idleEvery is how often a node is queried even if its WAL does not seem to grow.
	idleEvery = 5 * time.Minute
	// unpublishedEvery is how often new unpublished tables are checked for writes.
	unpublishedEvery = 10 * time.Second
)

// nodeTracker keeps the state of one node up to date.
type nodeTracker struct {
	// failure is the result of the last attempt, which stands until the next.
	failure error
	state
	// identity, end and pulse are the values from just before the schema's hash was last read.
	identity topology.Identity
	end      topology.LSN
	pulse    pulse

	asked, signed, listed time.Time
	signCost              time.Duration
	notBefore             time.Time
	changes               series
}

type pulse struct {
	Activity int64 `json:"activity"`
	// Transactions is pg_current_snapshot(), which stays the same until a transaction ends.
	Transactions string `json:"transactions"`
}

func (s Source) pulse(ctx context.Context, node string) (p pulse, err error) {
	ctx, cancel := context.WithTimeout(ctx, longestPause) // a hanging server would block the whole round
	defer cancel()
	err = s.Servers[node].JSON(ctx, &p, "SELECT jsonb_build_object('activity', "+catalog.Activity()+", 'transactions', pg_current_snapshot()::text)")
	return p, err
}

// round has the parameters for one poll of all nodes.
type round struct {
	Source
	obs   topology.Observation
	every time.Duration
	// settle is Options.Settle.
	settle time.Duration
	// force reads the schema's hash unconditionally. relist reads the unpublished tables periodically.
	force, relist bool
}

// look updates the state if that is due. It reports whether it has read any part of the state again.
func (f *nodeTracker) look(ctx context.Context, r round, n topology.NodeState, end topology.LSN) (read bool, err error) {
	now := time.Now()
	force := r.force || f.schema == nil || n.Identity != f.identity
	grown := end != f.end || f.changes.ongoing || now.Sub(f.asked) > idleEvery
	_, publishes := publicationsOf(r.obs, n)
	unlisted := publishes && f.unpublished == nil
	if !r.force && (now.Before(f.notBefore) || !force && !unlisted && (!grown && !r.relist || now.Sub(f.asked) < r.every)) {
		return false, f.failure
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	defer func() {
		f.failure = err
		if err != nil {
			f.notBefore = time.Now().Add(min(max(r.every, readShare*time.Since(now)), longestPause))
		}
	}()
	f.asked = now
	p, err := r.pulse(ctx, n.Name)
	if err != nil {
		return false, err
	}
	active := p.Activity != f.pulse.Activity || f.changes.ongoing
	if !force && !active && p == f.pulse {
		f.end = end
	} else if force || active || now.Sub(f.signed) > max(signEvery, signShare*f.signCost) {
		read, err = f.readIfChanged(ctx, r, n.Name, force)
		if err != nil || f.changes.ongoing && !force {
			return false, err
		}
		f.identity, f.end, f.pulse = n.Identity, end, p
	}
	if read || active || unlisted || r.relist && now.Sub(f.listed) > unpublishedEvery {
		tables, err := r.unpublished(ctx, r.obs, n)
		f.unpublished, f.listed = tables, now
		if err != nil {
			return read, err
		}
		return true, nil
	}
	return read, nil
}

func (f *nodeTracker) readIfChanged(ctx context.Context, r round, node string, force bool) (read bool, err error) {
	began := time.Now()
	if f.schema != nil {
		var now struct {
			Sign      string
			Deploying bool
		}
		sql := "SELECT jsonb_build_object('sign', " + catalog.Sign() + ", 'deploying', " + tablelock.Deploying + ")"
		if err := r.Servers[node].JSON(ctx, &now, sql); err != nil {
			return false, err
		}
		f.signed, f.signCost = began, max(0, time.Since(began)-r.Servers[node].RoundTrip())
		f.changes.sign = cmp.Or(f.changes.sign, f.schema.Sign)
		f.changes = f.changes.next(now.Sign, now.Deploying, began, r.every, r.settle)
		if f.changes.ongoing && !force {
			return false, nil
		}
		if now.Sign == f.schema.Sign {
			f.notBefore = began.Add(min(activeShare*f.signCost, longestPause))
			return false, nil
		}
	}
	schema, err := r.Schema(ctx, node, f.schema)
	if errors.Is(err, catalog.ErrBusy) && f.schema != nil {
		f.changes = f.changes.next("busy", false, time.Now(), r.every, r.settle) // the hash is about to change
	}
	if err != nil {
		return false, err
	}
	f.schema, f.signed, f.notBefore = schema, began, began.Add(min(readShare*time.Since(began), longestPause))
	return true, nil
}
