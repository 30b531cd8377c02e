package drift

import (
	"context"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/topology"
)

// A node whose log does not grow is asked nothing. One that is written is asked for the activity of its catalogs, which
// costs the same for any schema; for the sign when that has changed; and for the schema when the sign has.
const (
	// signEvery is how often the sign is read although the statistics have seen nothing, since they are late. Its
	// scan may take one part in signShare of the time for that, and one in activeShare after activity, such as that of
	// temporary tables. A reading of the schema may take one in readShare.
	signEvery   = 30 * time.Second
	signShare   = 1000
	activeShare = 50
	readShare   = 4
	// longestPause bounds the pauses after activity: a server may have been slow for other reasons.
	longestPause = 5 * time.Second
	// idleEvery is how often a node is asked whose log seems not to grow.
	idleEvery = 5 * time.Minute
	// unpublishedEvery is how often the writes to new tables that are not published are looked for.
	unpublishedEvery = 10 * time.Second
)

// follower keeps what was read of one node up to date.
type follower struct {
	state
	// identity, end and pulse are as they were just before the sign was last read.
	identity topology.Identity
	end      topology.LSN
	pulse    pulse

	asked, signed, listed time.Time
	signCost              time.Duration
	notBefore             time.Time
}

type pulse struct {
	Activity int64 `json:"activity"`
	// Transactions stays the same while none ends.
	Transactions string `json:"transactions"`
}

func (s Source) pulse(ctx context.Context, node string) (p pulse, err error) {
	ctx, cancel := context.WithTimeout(ctx, longestPause) // a server that hangs holds up the round
	defer cancel()
	err = s.Servers[node].JSON(ctx, &p, "SELECT jsonb_build_object('activity', "+catalog.Activity()+", 'transactions', pg_current_snapshot()::text)")
	return p, err
}

// round is what one look at the nodes goes by.
type round struct {
	Source
	obs   topology.Observation
	every time.Duration
	// force reads the sign whatever else says, relist the unpublished tables from time to time.
	force, relist bool
}

// look brings the state up to date, as far as that is due. It reports whether it has read any of it again.
func (f *follower) look(ctx context.Context, r round, n topology.NodeState, end topology.LSN) (read bool, err error) {
	now := time.Now()
	force := r.force || f.schema == nil || n.Identity != f.identity
	grown := end != f.end || now.Sub(f.asked) > idleEvery
	_, publishes := publicationsOf(r.obs, n)
	unlisted := publishes && f.unpublished == nil
	if !r.force && (now.Before(f.notBefore) || !force && !unlisted && (!grown && !r.relist || now.Sub(f.asked) < r.every)) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	defer func() {
		if err != nil {
			f.notBefore = time.Now().Add(min(max(r.every, readShare*time.Since(now)), longestPause))
		}
	}()
	f.asked = now
	p, err := r.pulse(ctx, n.Name)
	if err != nil {
		return false, err
	}
	active := p.Activity != f.pulse.Activity
	if !force && p == f.pulse {
		f.end = end
	} else if force || active || now.Sub(f.signed) > max(signEvery, signShare*f.signCost) {
		if read, err = f.readIfChanged(ctx, r, n.Name); err != nil {
			return false, err
		}
		f.identity, f.end, f.pulse = n.Identity, end, p
	}
	if read || active || unlisted || r.relist && now.Sub(f.listed) > unpublishedEvery {
		tables, err := r.unpublished(ctx, r.obs, n)
		if f.unpublished, f.listed = tables, now; err != nil {
			return read, err
		}
		return true, nil
	}
	return read, nil
}

func (f *follower) readIfChanged(ctx context.Context, r round, node string) (read bool, err error) {
	began := time.Now()
	if f.schema != nil {
		var sign string
		if err := r.Servers[node].JSON(ctx, &sign, "SELECT to_jsonb("+catalog.Sign()+")"); err != nil {
			return false, err
		}
		f.signed, f.signCost = began, max(0, time.Since(began)-r.Servers[node].RoundTrip())
		if sign == f.schema.Sign {
			f.notBefore = began.Add(min(activeShare*f.signCost, longestPause))
			return false, nil
		}
	}
	schema, err := r.Schema(ctx, node, f.schema)
	if err != nil {
		return false, err
	}
	f.schema, f.signed, f.notBefore = schema, began, began.Add(min(readShare*time.Since(began), longestPause))
	return true, nil
}
