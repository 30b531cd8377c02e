package enginetest

import (
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/postgres"
	"healer/topology"
)

// writes: a node's log shows which rows it has written itself, once there is what decodes it.
func writes(r rig) {
	ctx := r.Context()
	for _, peer := range []string{"n1", "n3"} {
		r.subscribed(peer, "n2")
	}
	if r.of.Mesh == localpg.Pglogical {
		_, err := r.e.Sending(ctx, "n2")
		r.wantFault(err, topology.Transient, "no_publication")
	}
	_, err := r.e.EnsurePublication(ctx, "n2")
	r.Must(err)
	r.Must(r.e.CreateSeed(ctx, "n2", "n3"))
	r.Must(r.e.Promote(ctx, "n2", "n3"))
	slot := topology.RecoverySlotName(r.Mesh.Database(), "n2", "n3")
	sent, err := r.e.Sending(ctx, "n2")
	r.Must(err)
	format, err := r.e.Written(ctx, "n2", sent)
	r.Must(err)
	server, err := postgres.Open("n2", r.Mesh.Node("n2").DSN())
	r.Must(err)
	defer server.Close()
	sql, err := server.Session(ctx)
	r.Must(err)
	authors := r.observed("n2").Authors()
	log, _, err := bykey.OpenWrites(ctx, server.Replication, sql, 0, wal.StreamOptions{Node: "n2", Slot: slot, Publications: sent, Format: format}, 100,
		func(origin string) bool { return authors[origin] != "" })
	r.Must(err)
	r.Exec("n3", "INSERT INTO kv VALUES (500, 'n3'), (502, 'n3')")
	r.CaughtUp()
	r.Exec("n2", "INSERT INTO kv VALUES (501, 'n2'); UPDATE kv SET v = 'n2' WHERE k = 500")
	end, err := r.e.Flush(ctx, "n2")
	r.Must(err)
	r.Must(log.Await(ctx, end))
	log.Cut()
	var keys []string
	for _, k := range log.Take(100, func(topology.TableName) bool { return false }).Keys {
		keys = append(keys, k...)
	}
	slices.Sort(keys)
	if !slices.Equal(keys, []string{"500", "501"}) {
		r.Errorf("n2 has written the rows %v, want the two that it wrote last", keys)
	}
	r.Must(log.Close(ctx))
	r.Must(r.e.DropSlot(ctx, "n2", slot))
}
