package enginetest

import (
	"healer/topology"
)

// fenceWithoutIdentity: a fence does not name the lost server. The node that is back is
// identified by the last transaction that the survivor has of it, or by an operator.
func fenceWithoutIdentity(r rig) {
	ctx := r.Context()
	r.Exec("n3", "INSERT INTO kv VALUES (700, 'shared')")
	r.CaughtUp()
	sub := r.subscribed("n1", "n3")
	fence, err := r.e.Fence(ctx, "n1", sub, topology.Identity{})
	r.Must(err)
	r.Exec("n3", "INSERT INTO kv VALUES (701, 'later')")
	shared := func() topology.Shared {
		r.Helper()
		obs, err := r.e.Recognise(ctx, r.e.ObserveAll(ctx), "n3")
		r.Must(err)
		n, _ := obs.Node("n1")
		f, _ := n.FenceOf("n3")
		return f.Shared
	}
	if got := shared(); got != topology.SharedFound {
		r.Errorf("for the lost server n1 reports %q", got)
	}
	// The last transaction that n1 has applied comes from another server.
	r.Exec("n1", `SELECT pg_replication_origin_session_setup('`+sub.Origin+`');
		BEGIN;
		SELECT pg_replication_origin_xact_setup(pg_lsn(r.remote_lsn) + 1, clock_timestamp()) FROM pg_replication_origin_status r WHERE external_id = '`+sub.Origin+`';
		INSERT INTO kv VALUES (702, 'of another');
		COMMIT;
		SELECT pg_replication_origin_session_reset()`)
	if got := shared(); got != topology.SharedMissing {
		r.Errorf("for another server n1 reports %q", got)
	}

	id := r.observed("n3").Identity
	for range 2 {
		r.Must(r.other.Name(ctx, "n1", fence, id))
	}
	named, _ := r.observed("n1").FenceOf("n3")
	id.StartedAt = 0
	if named.Identity != id || named.Mark == fence.Mark {
		r.Errorf("fence %+v, want one of %+v", named, id)
	}
	r.Must(r.e.Unfence(ctx, "n1", named))
	r.wantOpen()
	r.CaughtUp()
}
