package sequences

import (
	"context"
	"fmt"
	"math"
	"time"

	"healer/postgres"
	"healer/topology"
)

const (
	// perTransaction is how many sequences one transaction locks. All sessions share the server's lock table.
	perTransaction = 400
	// firstParts is how many transactions are used to read all sequences while their number is unknown.
	firstParts = 16
	// briefLocks ends a wait long before deadlock_timeout, so that no migration is chosen as a deadlock's victim.
	briefLocks = `SELECT set_config('lock_timeout', '50ms', true)`
)

// gauge reads all sequences of a server again and again, each time in one round trip.
type gauge struct {
	server *postgres.Server
	// sign changes with the definitions, which are sent only then.
	sign string
	all  map[topology.TableName]*dial
	// at is when the sequences were last read. fullAt is the last time that this included those which have given no value yet.
	at, fullAt time.Time
	// cost is how long the last read took, without the network round trip.
	cost time.Duration
}

// dial is a sequence, and what has been learned from reading it repeatedly.
type dial struct {
	sequence
	OID   uint32
	Cache int64
	// last is its last_value; readAt is zero if that has never been read.
	last   int64
	readAt time.Time
	// rate is the most steps per second that it has taken lately.
	rate float64
	// wentBack is set from when it is seen to go back until the follower has done the same.
	wentBack bool
	// firstStart is the START that it had before the changes that the follower has yet to make.
	firstStart int64
	// refused is set if the role may not alter it.
	refused bool
	// sharing says whether the follower draws from the same range.
	sharing sharing
}

// RESTART, GRANT and a new name all write the sequence's row in pg_class.
const definitionsSQL = `WITH q AS NOT MATERIALIZED (
		SELECT s.*, relname, nspname, relnamespace, concat_ws(' ', seqrelid, s.xmin, c.xmin, n.xmin) AS version
		FROM pg_sequence s JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace WHERE ` + ofApplication + `)
	SELECT jsonb_build_object('sign', sign, 'all', CASE WHEN sign <> $1 THEN (
		SELECT jsonb_agg(jsonb_build_object('oid', seqrelid::bigint, 'schema', nspname, 'name', relname, 'start', seqstart,
			'increment', seqincrement, 'min', seqmin, 'max', seqmax, 'cycle', seqcycle, 'cache', seqcache,
			'bytes', (SELECT typlen FROM pg_type WHERE oid = seqtypid), 'role', current_user,
			'readable', has_schema_privilege(relnamespace, 'USAGE') AND has_sequence_privilege(seqrelid, 'SELECT'),
			'writable', has_sequence_privilege(seqrelid, 'UPDATE'))) FROM q) END)
	FROM (SELECT concat(sum(hashtextextended(version, 0)), ' ', (SELECT sum(hashtext(xmin::text)) FROM pg_auth_members)) FROM q) s(sign)`

// positionsSQL reads one part of the sequences. Where is_called is false, pg_sequence_last_value is null and only a query of the
// sequence shows its current value: that takes ten times as long. Sequences that DDL has locked are left out.
const positionsSQL = `DO $$ DECLARE q oid; v bigint; called boolean; got bigint[] := '{}'; BEGIN
	FOR q IN SELECT seqrelid FROM pg_sequence WHERE seqrelid::bigint %% %d = %d AND seqrelid <> ALL (ARRAY(
		SELECT relation FROM pg_locks WHERE locktype = 'relation' AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())))
	LOOP BEGIN
		CONTINUE WHEN NOT has_sequence_privilege(q, 'SELECT');
		v := pg_sequence_last_value(q);
		called := v IS NOT NULL;
		IF NOT called AND %t THEN
			EXECUTE format('SELECT last_value, is_called FROM %%s', q::regclass) INTO v, called;
		END IF;
		IF v IS NOT NULL THEN
			got[cardinality(got) + 1] := q; got[cardinality(got) + 1] := v; got[cardinality(got) + 1] := called::int;
		END IF;
	EXCEPTION WHEN OTHERS THEN NULL; -- dropped or locked just now, or another session's temporary one
	END; END LOOP;
	PERFORM set_config('healer.positions', to_json(got)::text, true);
END $$`

// reading is one request for a server's sequences, and then the server's answer.
type reading struct {
	// Unless full is set, sequences whose is_called is false keep their last known value.
	full    bool
	defined struct {
		Sign string
		All  []*dial
	}
	parts [][]int64
	at    time.Time
	cost  time.Duration
}

// read reads all sequences, including those whose is_called is false.
func (g *gauge) read(ctx context.Context) error {
	r := g.question(true)
	err := r.ask(ctx, g.server)
	if err == nil {
		g.take(r)
	}
	return err
}

func (g *gauge) question(full bool) *reading {
	r := &reading{full: full, parts: make([][]int64, len(g.all)/perTransaction+1)}
	if r.defined.Sign = g.sign; g.all == nil {
		r.parts = make([][]int64, firstParts)
	}
	return r
}

func (r *reading) ask(ctx context.Context, s *postgres.Server) error {
	queries := []postgres.Query{{SQL: definitionsSQL, Args: []any{r.defined.Sign}, Into: &r.defined}}
	for i := range r.parts {
		queries = append(queries, postgres.Query{SQL: "BEGIN"}, postgres.Query{SQL: briefLocks},
			postgres.Query{SQL: fmt.Sprintf(positionsSQL, len(r.parts), i, r.full)},
			postgres.Query{SQL: "SELECT current_setting('healer.positions')::json", Into: &r.parts[i]}, postgres.Query{SQL: "COMMIT"})
	}
	way := s.RoundTrip()
	r.at = time.Now()
	err := s.Batch(ctx, queries...)
	r.cost = time.Since(r.at) - way
	return err
}

// take accepts the answer to the gauge's latest question.
func (g *gauge) take(r *reading) {
	if r.defined.Sign != g.sign {
		g.define(r.defined.Sign, r.defined.All)
	}
	if g.at, g.cost = r.at, r.cost; r.full {
		g.fullAt = r.at
	}
	g.note(r.parts)
}

// define takes new definitions. What is known of a name is kept: a sequence that was made anew is seen to go back.
func (g *gauge) define(sign string, all []*dial) {
	was := g.all
	g.sign, g.all, g.fullAt = sign, make(map[topology.TableName]*dial, len(all)), time.Time{}
	for _, d := range all {
		old := was[d.TableName]
		if d.firstStart = d.Start; old != nil {
			d.firstStart = old.firstStart
		}
		if old != nil && (old.Increment < 0) == (d.Increment < 0) {
			d.readAt, d.rate, d.wentBack = old.readAt, old.rate, old.wentBack
			d.place(old.last, old.Called)
		}
		g.all[d.TableName] = d
	}
}

// note records the current values of sequences, each as an OID, last_value and is_called.
func (g *gauge) note(parts [][]int64) {
	byOID := make(map[int64]*dial, len(g.all))
	for _, d := range g.all {
		byOID[int64(d.OID)] = d
	}
	for _, part := range parts {
		for ; len(part) >= 3; part = part[3:] {
			if d := byOID[part[0]]; d != nil {
				d.observe(part[1], part[2] == 1, g.at)
			}
		}
	}
}

// many reports whether there are so many sequences that reading them loads the server.
func (g *gauge) many() bool { return len(g.all) > perTransaction }

// fresh reports whether the last read included the sequence.
func (g *gauge) fresh(d *dial) bool { return d != nil && d.readAt.Equal(g.at) }

// place sets the position from last_value and is_called.
func (d *dial) place(last int64, called bool) {
	d.last, d.position = last, position{last, called}
	if called {
		d.Next = d.turn(ahead(d.turn(last), 1, d.series().step, math.MaxInt64))
	}
}

// rateHalfLife is how soon a burst is forgotten.
const rateHalfLife = 10 * time.Second

func (d *dial) observe(last int64, called bool, at time.Time) {
	was, since := d.series(), at.Sub(d.readAt)
	d.place(last, called)
	if now := d.series(); !d.readAt.IsZero() {
		d.rate *= math.Exp2(-since.Seconds() / rateHalfLife.Seconds())
		d.wentBack = d.wentBack || now.next < was.next
		// A rate measured between two reads in quick succession says little.
		d.rate = max(d.rate, float64(distance(min(was.next, now.next), now.next)/now.step)/max(since.Seconds(), 0.5))
	}
	d.readAt = at
}

// ahead is the value so many steps after v, or the last one on the way there that is not beyond end.
func ahead(v int64, steps, step uint64, end int64) int64 {
	return add(v, min(steps, distance(min(v, end), end)/step)*step)
}
