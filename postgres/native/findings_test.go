package native

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

func findingCodes(n topology.NodeState) []string {
	var codes []string
	for _, f := range n.Findings {
		codes = append(codes, f.Code)
	}
	return codes
}

func TestFindingsOfSettings(t *testing.T) {
	t.Parallel()
	conf := map[string]string{
		"wal_level": "replica", "track_commit_timestamp": "off", "max_slot_wal_keep_size": "64MB",
		"max_replication_slots": "2", "max_wal_senders": "1",
	}
	major := pgtest.Major(t)
	if major >= 18 {
		conf["idle_replication_slot_timeout"] = "60"
		conf["max_active_replication_origins"] = "1"
	}
	server := pgtest.Server(t, localpg.ServerOptions{Conf: conf})
	dsns := map[string]string{"n1": server.DSN()}
	for i := range 3 {
		dsns[fmt.Sprintf("peer%d", i)] = "host=127.0.0.1 port=1 dbname=app"
	}
	e := engineFor(t, dsns, nil)
	n := observed(t, e, "n1")
	want := []string{"wal_level", "track_commit_timestamp", "max_slot_wal_keep_size", "free_slots", "free_wal_senders", "free_origins", "history_room", "history_room"}
	if major >= 18 {
		want = append(want, "idle_replication_slot_timeout")
	}
	got := findingCodes(n)
	for _, c := range want {
		if !slices.Contains(got, c) {
			t.Errorf("no finding %s in %v", c, got)
		}
	}
	if len(got) != len(want) {
		t.Errorf("findings %v, want %v", got, want)
	}
	if f, ok := n.Blocked(); !ok || f.Code != "wal_level" || !strings.Contains(f.Remedy, "ALTER SYSTEM SET wal_level") {
		t.Errorf("blocked by %+v, %v", f, ok)
	}
}

// The remedies for a role without any privilege are SQL that gives it all it needs, and
// nothing unknown is taken for a fact before.
func TestGrantRemediesAreEnough(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	for _, n := range mesh.Nodes() {
		exec(t, n, `CREATE ROLE "the healer" LOGIN`)
	}
	exec(t, mesh.Node("n2"), "INSERT INTO kv VALUES (1, 'a')")
	try(t, mesh.WaitCaughtUp(t.Context()))
	dsns := make(map[string]string)
	for _, n := range mesh.Nodes() {
		dsns[n.Name()] = n.DSN() + ` user='the healer'`
	}
	e := engineFor(t, dsns, nil)
	n := observed(t, e, "n1")
	if f, ok := n.Blocked(); !ok || f.Code != "grant" {
		t.Fatalf("blocked by %+v %v", f, ok)
	}
	for range 2 { // the second pass has findings that the first made visible
		for _, f := range n.Findings {
			switch f.Code {
			case "grant":
				exec(t, mesh.Node("n1"), f.Remedy)
			case "subscription_owner":
				owner := value[string](t, mesh.Node("n1"), "SELECT current_user::text")
				exec(t, mesh.Node("n1"), fmt.Sprintf(`GRANT "%s" TO "the healer"`, owner))
			default:
				t.Errorf("finding %+v", f)
			}
		}
		n = observed(t, e, "n1")
	}
	if len(n.Findings) > 0 {
		t.Fatalf("left: %+v", n.Findings)
	}
	sub, ok := n.From("n2")
	if !ok || sub.Progress == 0 {
		t.Fatalf("subscription to n2: %+v %v", sub, ok)
	}
	// The privileges are sufficient.
	ctx := t.Context()
	fence, err := e.Fence(ctx, "n1", sub, topology.Identity{})
	try(t, err)
	try(t, e.Unfence(ctx, "n1", fence))
	_, err = e.MarkGap(ctx, "n1", "n2", 1, 2)
	try(t, err)
	try(t, e.UnmarkGap(ctx, "n1", "n2", 2))
	try(t, e.CreateSeed(ctx, "n1", "n3"))
	try(t, e.StandbySnapshot(ctx, "n1"))
	_, err = e.Flush(ctx, "n1")
	try(t, err)
	_, err = e.ProgressAll(ctx, "n1")
	try(t, err)
	try(t, e.DropSlot(ctx, "n1", topology.SeedSlotName("app", "n1", "n3")))
}

func TestMissingGrantIsAFaultWithARemedy(t *testing.T) {
	mesh := sharedMesh(t)
	exec(t, mesh.Node("n1"), "DROP ROLE IF EXISTS nobody; CREATE ROLE nobody LOGIN")
	e := engineFor(t, map[string]string{"n1": mesh.Node("n1").DSN() + " user=nobody"}, nil)
	_, err := e.MarkGap(t.Context(), "n1", "n2", 1, 2)
	wantFault(t, err, topology.Permanent, "42501")
	if err == nil || !strings.Contains(err.Error(), "GRANT") {
		t.Errorf("no remedy in %v", err)
	}
}

func TestEchoingSubscriptionBlocks(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	exec(t, mesh.Node("n1"), fmt.Sprintf("ALTER SUBSCRIPTION %s SET (origin = any)", localpg.SubscriptionName("n1", "n2")))
	e := engineOf(t, mesh, nil)
	n := observed(t, e, "n1")
	if f, ok := n.Blocked(); !ok || f.Code != "subscription_origin" {
		t.Fatalf("blocked by %+v %v", f, ok)
	}
	f, _ := n.Blocked()
	exec(t, mesh.Node("n1"), f.Remedy)
	if f, ok := observed(t, e, "n1").Blocked(); ok {
		t.Errorf("still %+v", f)
	}
}

func TestStreamingSubscriptionIsReported(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	exec(t, mesh.Node("n1"), fmt.Sprintf("ALTER SUBSCRIPTION %s SET (streaming = parallel)", localpg.SubscriptionName("n1", "n2")))
	e := engineOf(t, mesh, nil)
	remedies := func() (sql string) {
		for _, f := range observed(t, e, "n1").Findings {
			if f.Code == "subscription_streams" && !f.Blocking {
				sql += f.Remedy + ";"
			}
		}
		return sql
	}
	link, _, err := e.LinkOf(t.Context(), "n1", "n2")
	if sql, _ := (Dialect{}).Create(link); err != nil || !strings.Contains(sql, "streaming = off") {
		t.Errorf("it would be recreated by %s (%v)", sql, err)
	}
	if remedies() == "" {
		t.Fatal("no warning")
	}
	exec(t, mesh.Node("n1"), remedies())
	if left := remedies(); left != "" {
		t.Errorf("still %s", left)
	}
}

// A connection pooler in front of a server is a blocking finding; a proxy that only
// forwards bytes, such as HAProxy, is none.
func TestFindingOfAPooler(t *testing.T) {
	t.Parallel()
	server := pgtest.Server(t, localpg.ServerOptions{})
	proxy := pgtest.Proxy(t, server.Addr())
	_, port, _ := net.SplitHostPort(proxy.Addr())
	e := engineFor(t, map[string]string{"n1": pgtest.Pooler(t, server), "n2": server.DSN() + " port=" + port}, nil)
	if f, ok := observed(t, e, "n1").Blocked(); !ok || f.Code != "pooler" {
		t.Errorf("behind a pooler: %+v %v", f, ok)
	}
	if n := observed(t, e, "n2"); slices.Contains(findingCodes(n), "pooler") {
		t.Errorf("behind a proxy of bytes: %+v", n.Findings)
	}
}

// A disabled subscription is reported, with the statement that enables it.
func TestFindingsOfDisabledSubscriptions(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := ownMesh(t, false)
	e := engineOf(t, mesh, nil)
	byHand, byError := subscribed(t, e, "n1", "n2"), subscribed(t, e, "n1", "n3")
	n1 := mesh.Node("n1")
	exec(t, n1, "ALTER SUBSCRIPTION "+byHand.Name+" DISABLE")
	exec(t, n1, "ALTER SUBSCRIPTION "+byError.Name+" SET (disable_on_error = true)")
	exec(t, n1, "ALTER TABLE kv ADD CHECK (k < 10)")
	exec(t, mesh.Node("n3"), "INSERT INTO kv VALUES (10, 'refused')")
	named := func(what string) []topology.Finding {
		return slices.DeleteFunc(observed(t, e, "n1").Findings, func(f topology.Finding) bool {
			return f.Code != "subscription_disabled" || !strings.Contains(f.Detail, what)
		})
	}
	within(t, "both are named, each for its reason", func() bool {
		return len(named(byHand.Name+`" is disabled, but not by Healer`)) == 1 && len(named(byError.Name+`" is disabled: PostgreSQL`)) == 1
	})
	exec(t, n1, "ALTER TABLE kv DROP CONSTRAINT kv_k_check")
	for _, f := range named("") {
		exec(t, n1, f.Remedy)
	}
	try(t, mesh.WaitCaughtUp(t.Context()))
	if left := named(""); len(left) > 0 {
		t.Errorf("%+v", left)
	}
}
