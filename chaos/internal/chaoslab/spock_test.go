package chaoslab_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/chaos/fault"
	"healer/chaos/internal/chaoslab"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestSpockFaults makes the faults that know what replicates a mesh on one of Spock. It runs
// where HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestSpockFaults(t *testing.T) {
	pgtest.NeedsSpock(t)
	d := startDrill(t, chaoslab.Options{Engine: localpg.Spock})
	sub := localpg.SubscriptionName("n3", "n1")
	enabled := `select sub_enabled::text from spock.subscription where sub_name = '` + sub + `'`
	works := `select count(*)::text from pg_stat_activity a join spock.subscription s
		on a.backend_type like 'spock apply %:' || s.sub_id where s.sub_name = '` + sub + `'`
	sends := `select count(*)::text from pg_replication_slots where active and slot_name = '` + d.Slot("n1", "n3", false) + `'`
	column := `select count(*)::text from pg_attribute where attrelid = 'drift'::regclass and attname like 'chaos\_%'`
	// As in a cluster of the user's own, where it is his to say what Spock makes of it.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := d.inject(ctx, fault.Fault{Kind: fault.SubscriptionDisable, Node: "n3", Peer: "n1"}); err != nil {
		t.Fatal(err)
	}
	d.await("it is disabled", d.says("n3", enabled, "false"))
	if err := d.made.Heal(ctx); err != nil {
		t.Fatal(err)
	}
	d.await("it is enabled again", d.says("n3", works, "1"))
	for _, s := range []struck{
		{fault.Fault{Kind: fault.DDL}, d.says("n2", column, "1"), d.says("n2", column, "1")},
		{fault.Fault{Kind: fault.ProcessFreeze, Node: "n3", Peer: "n1", Process: fault.ApplyWorker}, d.says("n3", works, "1"), d.says("n1", sends, "1")},
		{fault.Fault{Kind: fault.ProcessKill, Node: "n1", Peer: "n3", Process: fault.Walsender}, d.answers("n2"), d.says("n1", sends, "1")},
	} {
		d.strike(s)
		d.await("the cluster is healthy again", d.Healthy)
	}
	d.await("n1 has recovered from the loss of its process", d.answers("n1"))
	end := d.write("n1")
	defer end()
	d.strike(struck{fault.Fault{Kind: fault.BackupRestore, Node: "n1"}, not(d.answers("n1")), d.answers("n1")})
	for _, kind := range []fault.Kind{fault.SubscriptionDisable, fault.SubscriptionDrop, fault.DisableOnError} {
		if err := d.Able(fault.Fault{Kind: kind, Node: "n3", Peer: "n1"}); !errors.Is(err, fault.ErrUnable) {
			t.Errorf("%s: %v, want it refused", kind, err)
		}
	}
}
