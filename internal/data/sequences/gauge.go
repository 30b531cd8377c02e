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
	// perTransaction is how many sequences one transaction locks. It is limited because all sessions share the server's lock
	// table.
	perTransaction = 400
	// firstParts is how many transactions are used to read all sequences while their number is unknown.
	firstParts = 16
	// briefLocks sets a lock_timeout far below deadlock_timeout, so that Healer gives up before a migration can be chosen as the
	// victim of a deadlock.
	briefLocks = `SELECT set_config('lock_timeout', '50ms', true)`
)

// gauge polls all sequences of one server, in one round trip per poll, and keeps the results.
type gauge struct {
	server *postgres.Server
	// sign is a hash that changes whenever a definition does. The server sends the definitions only if the hash has changed.
	sign string
	all  map[topology.TableName]*dial
	// at is when the sequences were last read. fullAt is when the last full read was made, that is, one that included the
	// sequences whose is_called is false.
	at, fullAt time.Time
	// cost is how long the last read took, without the network round trip.
	cost time.Duration
}

// dial is a gauge's entry for one sequence: its definition, and what polling has shown about its value.
type dial struct {
	sequence
	OID   uint32
	Cache int64
	// last is the sequence's last_value, as read at readAt. readAt is zero if the value has never been read.
	last   int64
	readAt time.Time
	// rate is the sequence's highest recent speed, in increments per second.
	rate float64
	// wentBack is set when the sequence is seen to move backwards, and cleared once the Follower has moved its node's copy too.
	wentBack bool
	// firstStart is the START that the sequence had before any ALTER SEQUENCE that the Follower has not yet copied to its node.
	firstStart int64
	// refused is set if ALTER SEQUENCE has failed because Healer's role lacks the privilege.
	refused bool
	// sharing says whether the Follower's node takes its values from the same range as this sequence.
	sharing sharing
}

// definitionsSQL returns a hash of the sequences' definitions, and also the definitions if the hash differs from $1. The hash
// includes the xmin of each sequence's row in pg_class, which RESTART, GRANT and RENAME all update.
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

// positionsSQL reads the current values of one part of the sequences, selected by OID modulo the number of parts. It skips
// sequences that DDL has locked.
//
// If is_called is false, pg_sequence_last_value returns null, and only a SELECT from the sequence shows its value. That takes ten
// times as long, so it is done only in a full read.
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

// reading is one poll of a server's sequences: it holds the request and, after ask, the server's answer.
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
	r.defined.Sign = g.sign
	if g.all == nil {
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

// take stores the result of a poll that was prepared by the latest call of question.
func (g *gauge) take(r *reading) {
	if r.defined.Sign != g.sign {
		g.define(r.defined.Sign, r.defined.All)
	}
	g.at, g.cost = r.at, r.cost
	if r.full {
		g.fullAt = r.at
	}
	g.note(r.parts)
}

// define replaces the definitions. What polling has shown is carried over by name, so a sequence that was dropped and recreated
// appears to have moved backwards.
func (g *gauge) define(sign string, all []*dial) {
	was := g.all
	g.sign, g.all, g.fullAt = sign, make(map[topology.TableName]*dial, len(all)), time.Time{}
	for _, d := range all {
		old := was[d.TableName]
		d.firstStart = d.Start
		if old != nil {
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

// place records last_value and is_called, and derives the next value from them.
func (d *dial) place(last int64, called bool) {
	d.last, d.position = last, position{last, called}
	if called {
		d.Next = d.turn(ahead(d.turn(last), 1, d.series().step, math.MaxInt64))
	}
}

// rateHalfLife is the half-life with which dial.rate decays after a burst.
const rateHalfLife = 10 * time.Second

func (d *dial) observe(last int64, called bool, at time.Time) {
	was, since := d.series(), at.Sub(d.readAt)
	d.place(last, called)
	if now := d.series(); !d.readAt.IsZero() {
		d.rate *= math.Exp2(-since.Seconds() / rateHalfLife.Seconds())
		d.wentBack = d.wentBack || now.next < was.next
		// Count at least half a second, because a rate measured between two reads in quick succession is unreliable.
		d.rate = max(d.rate, float64(distance(min(was.next, now.next), now.next)/now.step)/max(since.Seconds(), 0.5))
	}
	d.readAt = at
}

// ahead returns v advanced by the given number of steps, or by as many as fit without passing end.
func ahead(v int64, steps, step uint64, end int64) int64 {
	return add(v, min(steps, distance(min(v, end), end)/step)*step)
}
