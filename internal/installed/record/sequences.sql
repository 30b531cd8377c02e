-- Gives a new sequence the numbers of this node. r has it as its author left it, and each node computes its own from
-- that. If it counts by one, the node gets a residue class, else a range: an application may use the numbers between
-- larger steps. A counter with too few numbers to make keys is left as it is, and so is every sequence if only the
-- primary is written to.
CREATE OR REPLACE FUNCTION healer_ddl.number_sequence(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	q pg_sequence;
	places integer := r ->> 'places';
	place integer := (SELECT last_value FROM healer_ddl.place);
	step numeric := r ->> 'increment';
	first numeric := r ->> 'start';
	next numeric := r ->> 'next';
BEGIN
	SELECT * INTO q FROM pg_sequence WHERE seqrelid = to_regclass(r ->> 'sequence');
	IF NOT FOUND THEN
		RETURN;
	ELSIF places = 0 OR abs((CASE WHEN step > 0 THEN q.seqmax ELSE q.seqmin END - first) / step) < 1000 THEN
		NULL;
	ELSIF abs(step) IN (1, places) THEN
		first := first + sign(step) * place;
		step := sign(step) * places;
		next := next + mod(mod(first - next, step) + step, step);
	ELSIF place > 0 THEN
		first := first + sign(step) * place
			* least(div(abs(CASE WHEN step > 0 THEN q.seqmax ELSE q.seqmin END - first), places), (2 ^ 46)::numeric);
		next := first;
	END IF;
	IF next BETWEEN q.seqmin AND q.seqmax THEN
		PERFORM healer_ddl.run(r ->> 'role',
			format('ALTER SEQUENCE %s INCREMENT %s START %s RESTART %s', q.seqrelid::regclass, step, first, next));
	END IF;
END $$;

-- It runs when the transaction that has made the sequence commits,
-- so the rows of that migration are numbered as on one server.
CREATE OR REPLACE FUNCTION healer_ddl.share_sequence(rel regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	r jsonb;
	next numeric;
BEGIN
	SELECT jsonb_build_object(
		'kind', 'sequence', 'role', pg_get_userbyid(c.relowner), 'sequence', rel::text,
		'start', seqstart, 'increment', seqincrement, 'places', healer_ddl.settings() -> 'places')
	INTO r FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid WHERE seqrelid = rel;
	IF NOT FOUND OR NOT healer_ddl.may_become(r ->> 'role') THEN
		RETURN;
	END IF;
	next := pg_sequence_last_value(rel) + (r ->> 'increment')::numeric;
	IF next IS NULL THEN
		-- by now the name may be that of a view
		next := healer_ddl.run_as_owner(rel, format('SELECT last_value::text FROM %s', rel), true);
	END IF;
	r := r || jsonb_build_object('next', next);
	PERFORM healer_ddl.emit(r);
	IF r -> 'places' <> '0' THEN
		PERFORM healer_ddl.number_sequence(r);
	END IF;
END $$;

-- Uses up OIDs, at least one and for about a second at most, and returns the last. PostgreSQL has no other way to
-- advance that counter while it runs.
CREATE OR REPLACE FUNCTION healer_ddl.skip_oids(wanted bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	PERFORM count(pg_nextoid('pg_transform', 'oid', 'pg_transform_oid_index'))
	FROM (SELECT generate_series(2, least(wanted, 250000))) n;
	RETURN pg_nextoid('pg_transform', 'oid', 'pg_transform_oid_index');
END $$;
