package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/topology"
)

// Host is one of the servers in a node's dsn.
type Host struct {
	// Problem is why the server could not be read.
	Address, Problem string
	// System is its system identifier, and Started the start time of its postmaster.
	System, Started string
	Standby         bool
	// Settings omits the settings that this version does not have or the role may not read.
	Settings map[string]string
	// NoDatabase is set if primary_conninfo is known to have no dbname.
	NoDatabase bool
	Slots      []HostSlot
}

// HostSlot is a logical slot of a Host.
type HostSlot struct {
	Name                   string
	Failover, Synced, Lost bool
}

// capacities are the settings that must be at least as high on a standby as on its primary. PostgreSQL itself enforces that for
// max_wal_senders and max_worker_processes.
func capacities() []string {
	return []string{"max_replication_slots", "max_active_replication_origins", "max_logical_replication_workers"}
}

// HostSettings returns the names of the settings that must be read into Host.Settings.
func HostSettings() []string {
	return append(capacities(), "wal_level", "track_commit_timestamp", "shared_preload_libraries", "max_slot_wal_keep_size",
		"idle_replication_slot_timeout", "sync_replication_slots", "hot_standby_feedback", "primary_slot_name", "synchronized_standby_slots")
}

// failover checks that the configuration and Patroni are prepared for a promotion.
func failover(f Facts, n topology.NodeState) (out []Finding) {
	x := f.Servers[n.Name]
	if x.Standby && f.Config.Recovery.Readmit != config.ReadmitByAgents {
		out = append(out, codes.New("standby").On(n.Name).
			Reportf(Info, "this node has a standby: if the standby is promoted without the latest transactions, "+
				"replication from the node stays disabled until an operator readmits it"))
	}
	if x.Patroni {
		out = append(out, codes.New("patroni").On(n.Name).
			Remedyf("patronictl edit-config: ignore_slots: [%s]", ignored(n)).
			Reportf(Warning, "Patroni manages the server, and drops replication slots that it does not know"))
	}
	return out
}

// ignored returns the entries that a node needs in Patroni's ignore_slots.
func ignored(n topology.NodeState) string {
	plugins := engines.Plugins(n.Engine)
	out := make([]string, len(plugins))
	for i, p := range plugins {
		out[i] = fmt.Sprintf("{type: logical, database: %s, plugin: %s}", n.Database, p)
	}
	return strings.Join(out, ", ")
}

// standbys checks that each of the node's standbys could replace its primary. None of these findings blocks a recovery before a
// failover.
func standbys(f Facts, n topology.NodeState) (out []Finding) {
	x := f.Servers[n.Name]
	if len(x.SequenceGrants) > 0 {
		out = append(out, codes.New("sequence_grant").On(n.Name).
			Remedyf("on every node: %s", strings.Join(x.SequenceGrants, "; ")).
			Reportf(Warning, "Healer's role lacks the privilege to advance some sequences after a promotion, "+
				"so they could generate the same value twice"))
	}
	for i := 1; i < len(x.Hosts); i++ {
		c := standbyCheck{Host: x.Hosts[i], primary: x.Hosts[0], node: n}
		switch {
		case c.Problem != "":
			c.add(Warning, "standby_unreachable", "cannot be queried: "+c.Problem,
				"start it with hot_standby = on and allow Healer's role to connect, or remove it from the dsn")
		case c.System != c.primary.System:
			c.add(Warning, "standby_foreign", "is not a standby of this node: its system identifier differs from the primary's", "remove it from the dsn")
		case !c.Standby:
			c.add(Warning, "second_primary", "is also a primary: clients and subscriptions may connect to either server",
				"stop the old primary, and make it a standby with pg_rewind")
		default:
			c.settings()
			c.synchronization()
			c.leftSlots()
		}
		out = append(out, c.found...)
	}
	return out
}

// standbyCheck collects the problems of one standby.
type standbyCheck struct {
	Host
	primary Host
	node    topology.NodeState
	found   []Finding
}

func (c *standbyCheck) add(s Severity, code, detail, remedy string) {
	c.found = append(c.found, codes.New(code).On(c.node.Name).Remedy(remedy).
		Reportf(s, "server %s %s", c.Address, detail))
}

// The ways to make a changed setting take effect.
const reload, restart = "reload", "restart"

func (c *standbyCheck) want(name, value, then, why string) {
	if got, has := c.Settings[name]; has && got != value {
		c.add(Warning, "standby_setting", fmt.Sprintf("has %s = '%s': %s", name, got, why),
			fmt.Sprintf("on %s: ALTER SYSTEM SET %s = '%s', and %s it", c.Address, name, value, then))
	}
}

func (c *standbyCheck) settings() {
	c.want("wal_level", "logical", restart, "once it is promoted, no node can replicate from it")
	c.want("track_commit_timestamp", "on", restart, "promoting it would discard all commit timestamps, which are needed to resolve conflicts")
	for _, name := range capacities() {
		has, _ := strconv.Atoi(c.Settings[name])
		if need, _ := strconv.Atoi(c.primary.Settings[name]); has < need {
			c.want(name, c.primary.Settings[name], restart, "that is lower than on the primary")
		}
	}
	for _, s := range [][2]string{{"max_slot_wal_keep_size", "-1"}, {"idle_replication_slot_timeout", "0"}} {
		if c.primary.Settings[s[0]] == s[1] {
			c.want(s[0], s[1], reload, "unlike the primary, it may invalidate a slot that is needed")
		}
	}
	if loaded, has := c.Settings["shared_preload_libraries"]; has && !strings.Contains(loaded, c.node.Engine) {
		c.add(Warning, "standby_setting", "does not load "+c.node.Engine, "on "+c.Address+": add it to shared_preload_libraries, and restart it")
	}
}

// synchronization checks slot synchronization. From PostgreSQL 17 on, a standby can keep copies of the slots that the other nodes
// read from.
func (c *standbyCheck) synchronization() {
	const lacks = "the slots of the other nodes' subscriptions are not synchronized to it, so the node must be readmitted after every failover"
	own := c.Settings["primary_slot_name"]
	if _, can := c.Settings["sync_replication_slots"]; !can || c.node.Engine != "" {
		return
	}
	before := len(c.found)
	c.want("sync_replication_slots", "on", reload, lacks)
	c.want("hot_standby_feedback", "on", reload, lacks)
	if own == "" {
		c.add(Warning, "standby_setting", "has no primary_slot_name: "+lacks,
			"create a physical slot on the primary, and name it in primary_slot_name on "+c.Address)
	}
	if c.NoDatabase {
		c.add(Warning, "standby_setting", "has no dbname in primary_conninfo: "+lacks, "on "+c.Address+": add dbname="+c.node.Database+" to primary_conninfo")
	}
	if len(c.found) == before {
		c.missingSlots()
	}
	if c.awaits(own) {
		c.add(Warning, "standby_setting", fmt.Sprintf("has its own slot %q in synchronized_standby_slots: once it is promoted, it sends nothing to the other nodes", own),
			"on "+c.Address+": remove the name from that setting")
	}
	if own != "" && !c.primary.awaits(own) {
		c.add(Info, "standby_not_awaited", "may lack transactions that other nodes have received",
			fmt.Sprintf("on the primary: add %s to synchronized_standby_slots, if you accept that logical replication stops while that standby is down", own))
	}
}

func (h Host) awaits(slot string) bool {
	return slices.Contains(strings.FieldsFunc(h.Settings["synchronized_standby_slots"], func(r rune) bool { return strings.ContainsRune(`, "`, r) }), slot)
}

func (h Host) slot(name string) (HostSlot, bool) {
	if i := slices.IndexFunc(h.Slots, func(s HostSlot) bool { return s.Name == name }); i >= 0 {
		return h.Slots[i], true
	}
	return HostSlot{}, false
}

func (c *standbyCheck) missingSlots() {
	for _, s := range c.node.Slots {
		if here, has := c.slot(s.Name); s.Kind != topology.SlotMesh || has && !here.Lost {
			continue
		}
		remedy := "the slot is synchronized after the next writes on the primary; the PostgreSQL log of " + c.Address + " shows what it is waiting for"
		if there, _ := c.primary.slot(s.Name); !there.Failover {
			remedy = fmt.Sprintf("on %s: disable its subscription to %s, SET (failover = true), and enable it: docs/operating/failover.md", s.To, c.node.Name)
		}
		c.add(Warning, "standby_slot_missing", fmt.Sprintf("lacks slot %q, which the subscription of %s uses", s.Name, s.To), remedy)
	}
}

// leftSlots reports Healer's slots on a former primary, which keeps them unless it was rewound.
func (c *standbyCheck) leftSlots() {
	for _, s := range c.node.Slots {
		if here, has := c.slot(s.Name); has && !here.Synced && (s.Kind == topology.SlotRecovery || s.Kind == topology.SlotHistory) {
			c.add(Warning, "standby_slot_left", fmt.Sprintf("still has slot %q from when it was the primary: the slot retains WAL and prevents slot synchronization", s.Name),
				"on "+c.Address+": SELECT pg_drop_replication_slot("+postgres.Literal(s.Name)+")")
		}
	}
}
