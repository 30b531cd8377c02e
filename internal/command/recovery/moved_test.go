package recovery_test

import (
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// Slots that were moved past the gap by hand do not have it. The clone is made again from the
// recovery slot. If that was moved as well, the recovery stops, and nothing counts as carried until
// the command in the remedy has carried rows.
func TestRunMovedSlots(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `ALTER TABLE log ADD PRIMARY KEY (v)`)
	}
	l.engine().ObserveAll(ctx)
	l.gap()
	slot, clone := topology.RecoverySlotName("app", "n2", "n3"), topology.CloneSlotName("app", "n2", "n3", "n1")
	end := l.Text("n2", `SELECT pg_current_wal_flush_lsn()::text`)
	l.healer(0, "slots clone --node n2 --for n3 --failed n1", "copied to "+clone)
	l.healer(0, "slots advance --node n2 --slot "+clone+" --to-lsn "+end, "moved from")
	l.healer(0, "slots clone --node n2 --for n3 --failed n1", "copied to "+clone)
	if got := l.Text("n2", `SELECT count(DISTINCT confirmed_flush_lsn)::text FROM pg_replication_slots WHERE slot_name IN ('`+slot+`', '`+clone+`')`); got != "1" {
		t.Error("the clone that was moved was kept")
	}
	l.healer(0, "slots advance --node n2 --slot "+slot+" --yes "+slot+" --to-lsn "+end, "moved from")
	l.healer(0, "slots drop --node n2 --slot "+clone, "dropped")

	old := l.progress("n3")
	l.healer(1, "recovery run --failed n1 --yes", "that n3 lacks, but they cannot be decoded from its WAL", "healer recovery run --failed n1 --rows")
	if got := l.progress("n3"); got != old {
		t.Errorf("n3 counts as having n1 up to %s, although it has it to %s", got, old)
	}
	if got := l.Text("n3", `SELECT count(*)::text FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%'`); got != "1" {
		t.Errorf("%s gap marks on n3, want one until it is healed", got)
	}
	l.healer(0, "recovery run --failed n1 --yes --rows", ": verified after", "ROWS, NOT TRANSACTIONS, copied from n2 to n3")
	l.equal()
	l.healer(0, "recovery run --failed n1 --yes", "nothing to do")
}
