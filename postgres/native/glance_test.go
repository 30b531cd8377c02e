package native

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// A glance has the positions of a full reading, and gives way to one at whatever a plan could depend on.
func TestGlance(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := ownMesh(t, false)
	e, n1 := engineOf(t, mesh, nil), mesh.Node("n1")
	from := subscribed(t, e, "n1", "n2")
	subscribed(t, e, "n1", "n3")
	// glanceAfter reports whether the node was read in full: only that shows a new checkpoint.
	glanceAfter := func(change func()) (n topology.NodeState, full bool) {
		t.Helper()
		var before topology.NodeState
		within(t, "n1 has its workers", func() bool {
			before = observed(t, e, "n1")
			return !slices.ContainsFunc(before.Subscriptions, func(s topology.Subscription) bool { return s.Worker == topology.WorkerNone })
		})
		change()
		exec(t, n1, "CHECKPOINT")
		n = e.Glance(t.Context(), "n1").Nodes[0]
		return n, n.Checkpoint != before.Checkpoint
	}

	within(t, "a glance is enough after a write", func() bool { // on a slow machine a reading may be too old
		var applied topology.LSN
		n, full := glanceAfter(func() {
			was := subscribed(t, engineOf(t, mesh, e.Providers()), "n1", "n2").Progress
			exec(t, mesh.Node("n2"), "INSERT INTO kv SELECT coalesce(max(k), 0) + 1, '' FROM kv")
			within(t, "it is applied", func() bool {
				applied, _ = topology.ParseLSN(value[string](t, n1,
					"SELECT coalesce(max(remote_lsn), '0/0')::text FROM pg_replication_origin_status WHERE external_id = $1", from.Origin))
				return applied > was
			})
		})
		if sub, _ := n.From("n2"); sub.Progress != applied || n.Flushed <= n.Checkpoint {
			t.Fatalf("the progress is %s, want %s; the log ends at %s", sub.Progress, applied, n.Flushed)
		}
		moving := cmp.Options{
			cmpopts.IgnoreFields(topology.NodeState{}, "Flushed", "Checkpoint", "Clock"), cmpopts.IgnoreFields(topology.Subscription{}, "Worker"),
			cmpopts.IgnoreFields(topology.Slot{}, "Confirmed", "Restart", "RetainedBytes", "Kind", "To"),
		}
		if diff := cmp.Diff(observed(t, e, "n1"), n, moving); diff != "" {
			t.Fatal(diff)
		}
		return !full
	})

	for _, sql := range []string{
		"SELECT pg_replication_origin_create('healer:other')",
		"SELECT pg_create_logical_replication_slot('another', 'pgoutput')",
		"SELECT pg_terminate_backend(min(pid), 60000) FROM pg_stat_subscription",
		"ALTER SUBSCRIPTION " + from.Name + " DISABLE",
	} {
		if n, full := glanceAfter(func() { exec(t, n1, sql) }); !full || !n.Reachable {
			t.Errorf("the node is not read in full after %s: %+v", sql, n)
		}
	}
}
