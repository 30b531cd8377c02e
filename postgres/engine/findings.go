package engine

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/grants"
	"healer/postgres/mark"
	"healer/topology"
)

const fnOriginStatus = "pg_show_replication_origin_status()"

func settingNames() []string {
	return []string{
		"wal_level", "track_commit_timestamp", "max_slot_wal_keep_size", "idle_replication_slot_timeout",
		"max_replication_slots", "max_active_replication_origins", "max_wal_senders", "effective_wal_level",
	}
}

// findings returns the prerequisites that the server does not meet. Those that would make
// a recovery impossible or wrong are Blocking.
func findings(d Dialect, b base, c catalog, n topology.NodeState, peers int) []topology.Finding {
	out := slices.Concat(settings(b), privileges(b), capacityFindings(b, c, n, peers), historyCapacityFindings(b, c, n, peers), subscriptionFindings(d, c, n), c.Oldest.findings())
	if b.InRecovery {
		out = append(out, codes.New("in_recovery").Unready(true).
			Remedy("promote it, or point the node's dsn at its primary").
			Findingf("the server is a standby"))
	}
	return out
}

func settings(b base) []topology.Finding {
	var out []topology.Finding
	want := func(name, value string, blocking bool, why string) {
		got, ok := b.Settings[name]
		if !ok || got == value {
			return
		}
		out = append(out, codes.New(name).Unready(blocking).Remedyf("ALTER SYSTEM SET %s = '%s'", name, value).
			Findingf("%s is %s: %s", name, got, why))
	}
	if b.Settings["effective_wal_level"] != "logical" { // from PostgreSQL 19 on, a logical slot raises it
		want("wal_level", "logical", true, "the WAL cannot be decoded (a restart is needed to change it)")
	}
	want("track_commit_timestamp", "on", true, "conflicts cannot be resolved without commit timestamps (a restart is needed to change it)")
	want("max_slot_wal_keep_size", "-1", false, "PostgreSQL may remove WAL that a recovery slot retains for a recovery")
	want("idle_replication_slot_timeout", "0", false, "PostgreSQL would invalidate Healer's recovery slots, which are normally idle")
	return out
}

func privileges(b base) []topology.Finding {
	var out []topology.Finding
	role := postgres.Ident(b.Role)
	missing := func(ok bool, what, remedy string) {
		if !ok {
			out = append(out, codes.New("grant").Unready(true).Remedy(remedy).
				Findingf("role %s may not %s", b.Role, what))
		}
	}
	replicate := "ALTER ROLE " + role + " REPLICATION"
	if b.LacksRDS {
		replicate = "GRANT " + grants.RDSReplication + " TO " + role
	}
	missing(b.Replicates, "use replication slots", replicate)
	missing(b.ReplicaSet == nil || *b.ReplicaSet, "set session_replication_role",
		"GRANT SET ON PARAMETER session_replication_role TO "+role)
	if !b.ConnInfo {
		out = append(out, codes.New("grant").Remedyf("GRANT SELECT (subconninfo) ON pg_subscription TO %s", role).
			Findingf("role %s may not read pg_subscription.subconninfo: Healer has to identify publishers by their "+
				"slots, and adding, readmitting or rebuilding a node needs --connection", b.Role))
	}
	missing(b.Stats, "see what an apply worker is doing", "GRANT pg_read_all_stats TO "+role)
	var denied []string
	for name, ok := range b.Functions {
		if !ok {
			denied = append(denied, name)
		}
	}
	slices.Sort(denied)
	list := strings.Join(denied, ", ")
	missing(len(denied) == 0, "execute "+list, "GRANT EXECUTE ON FUNCTION "+list+" TO "+role)
	return out
}

// capacityFindings checks that the server has the free resources that a recovery may need: a recovery slot and a clone for each
// peer, a walsender for each clone, and a replication origin for repairs with each node's rows.
func capacityFindings(b base, c catalog, n topology.NodeState, peers int) []topology.Finding {
	slots, clones := 2*peers+c.Neighbours, peers+c.Neighbours
	for _, s := range n.Slots {
		switch s.Kind {
		case topology.SlotRecovery:
			slots--
		case topology.SlotClone:
			slots--
			clones--
		default: // a seed is dropped when its recovery slot is created
		}
	}
	originSetting := "max_active_replication_origins"
	if _, ok := b.Settings[originSetting]; !ok {
		originSetting = "max_replication_slots" // before PostgreSQL 18 this setting limits both
	}
	var out []topology.Finding
	need := func(code, setting string, used, need int) {
		limit, err := strconv.Atoi(b.Settings[setting])
		if err != nil || limit-used >= need {
			return
		}
		out = append(out, codes.New(code).
			Remedyf("ALTER SYSTEM SET %s = '%d' (a restart is needed to change it)", setting, used+need).
			Findingf("%d of %s = %d are in use, and a recovery may need %d more", used, setting, limit, need))
	}
	// Receivers leave enough free themselves.
	need("free_slots", "max_replication_slots", c.SlotsUsed-len(c.Receivers), slots)
	need("free_wal_senders", "max_wal_senders", c.SendersUsed-len(c.Receivers), clones)
	need("free_origins", originSetting, c.OriginsUsed, peers+1+c.Neighbours)
	return out
}

func subscriptionFindings(d Dialect, c catalog, n topology.NodeState) []topology.Finding {
	var out []topology.Finding
	for i, s := range c.Subscriptions {
		known := n.Subscriptions[i].Provider != ""
		out = append(out, d.Findings(s, known)...)
		if known && !n.Subscriptions[i].TakenOver() {
			out = append(out, disabledFindings(d, s, n)...)
		}
		if n.Subscriptions[i].Skipped {
			out = append(out, skippedFinding(c, n, s))
		}
		if known && s.Unready > 0 {
			out = append(out, codes.New("table_copy").Findingf("%d tables of subscription %q are not copied yet and "+
				"are left out of a recovery", s.Unready, s.Name))
		}
	}
	return out
}

// skippedFinding reports a subscription that has skipped a transaction, or is about to. The finding remains until an operator
// confirms that the rows are present.
func skippedFinding(c catalog, n topology.NodeState, s Subscription) topology.Finding {
	forget := "ALTER SUBSCRIPTION " + postgres.Ident(s.Name) + " SKIP (lsn = NONE)"
	for _, name := range c.Marks {
		if of, _, ok := mark.ParseSkipped(n.Database, name); ok && of == s.ID {
			forget += "; SELECT pg_replication_origin_drop(" + postgres.Literal(name) + ")"
		}
	}
	return codes.New("transaction_skipped").
		Remedyf("healer verify --repair --dry-run shows the missing changes, and restores them without --dry-run; "+
			"then, as a superuser: %s", forget).
		Findingf("subscription %q has skipped a transaction, or is about to (ALTER SUBSCRIPTION ... SKIP): "+
			"the transaction counts as applied, but its changes are missing on this node", s.Name)
}

// disabledFindings reports a subscription that is disabled, or that will be disabled at its first error.
func disabledFindings(d Dialect, s Subscription, n topology.NodeState) []topology.Finding {
	if slices.ContainsFunc(n.Fences, func(f topology.Fence) bool { return f.Subscription == s.Name }) {
		return nil
	}
	var out []topology.Finding
	if !s.Enabled {
		why := "is disabled, but not by Healer"
		if s.DisableOnError && s.Failures > 0 {
			why = fmt.Sprintf("is disabled: PostgreSQL does that at the first error (disable_on_error), and its apply worker has failed %d times; see the server's log", s.Failures)
		}
		if s.Halted {
			why = "is disabled: " + d.Extension() + " disabled it after an error, see the server's log; with mode: auto, its agent enables it again"
		}
		out = append(out, codes.New("subscription_disabled").Remedy(d.Enable(s.Name)).
			Findingf("subscription %q %s", s.Name, why))
	}
	if s.DisableOnError {
		out = append(out, codes.New("disable_on_error").
			Remedyf("ALTER SUBSCRIPTION %s SET (disable_on_error = false)", postgres.Ident(s.Name)).
			Findingf("PostgreSQL disables subscription %q at the first error (disable_on_error), "+
				"even if its publisher only restarts or the network fails", s.Name))
	}
	return out
}
