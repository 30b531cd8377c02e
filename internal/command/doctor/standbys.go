package doctor

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"healer/internal/command/reach"
	"healer/internal/data/sequences"
	"healer/postgres"
	"healer/topology"
)

// member is one of the servers in a node's dsn.
type member struct {
	at, problem     string
	System, Started string
	Standby         bool
	// Settings lacks those that the version does not have, or the role may not read.
	Settings map[string]string
	// NoDatabase is set if primary_conninfo is known to name none.
	NoDatabase bool
	Slots      []memberSlot
}

type memberSlot struct {
	Name                   string
	Failover, Synced, Lost bool
}

const memberSQL = `SELECT jsonb_build_object('system', (SELECT system_identifier::text FROM pg_control_system()),
	'started', extract(epoch FROM pg_postmaster_start_time())::text, 'standby', pg_is_in_recovery(),
	'settings', (SELECT jsonb_object_agg(name, setting) FROM pg_settings WHERE name = ANY ($1)),
	'nodatabase', (SELECT setting !~ 'dbname|service|://[^/]*/[^?]' FROM pg_settings WHERE name = 'primary_conninfo'),
	'slots', (SELECT jsonb_agg(jsonb_build_object('name', slot_name, 'failover', ` + postgres.IsFailover + `,
		'synced', to_jsonb(s) -> 'synced', 'lost', wal_status = 'lost') ORDER BY slot_name)
		FROM pg_replication_slots s WHERE database = current_database() AND NOT temporary))`

// capacities must be as high on a standby as on its primary. PostgreSQL itself sees to that for max_wal_senders
// and max_worker_processes.
func capacities() []string {
	return []string{"max_replication_slots", "max_active_replication_origins", "max_logical_replication_workers"}
}

// readMembers reads the primary, and then the other servers of the dsn; nothing if it has only one.
func readMembers(ctx context.Context, primary *postgres.Server, dsn string) ([]member, error) {
	servers, err := postgres.OpenMembers(primary.Name(), dsn)
	if len(servers) == 0 {
		return nil, err
	}
	names := append(capacities(), "wal_level", "track_commit_timestamp", "shared_preload_libraries", "max_slot_wal_keep_size",
		"idle_replication_slot_timeout", "sync_replication_slots", "hot_standby_feedback", "primary_slot_name", "synchronized_standby_slots")
	others := make([]member, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() {
			defer s.Close()
			others[i].at = s.Endpoint().String()
			if err := s.JSON(ctx, &others[i], memberSQL, names); err != nil {
				others[i].problem = err.Error()
			}
		})
	}
	var first member
	err = primary.JSON(ctx, &first, memberSQL, names)
	wg.Wait()
	if err != nil {
		return nil, err
	}
	return append([]member{first}, slices.DeleteFunc(others, func(m member) bool { return m.Started == first.Started })...), nil
}

// askFailover adds what a promotion depends on.
func (x *extra) askFailover(ctx context.Context, r *reach.Cluster, node, dsn string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, extraWithin)
	defer cancel()
	if x.members, err = readMembers(ctx, r.Servers[node], dsn); err != nil || !x.standby && len(x.members) == 0 {
		return err
	}
	tables, err := r.Engine.Received(ctx, node)
	if err == nil {
		x.sequenceGrants, err = sequences.Grants(ctx, r.Servers[node], tables)
	}
	return err
}

// standbys: each of them could take the primary's place. None of this blocks a recovery today.
func standbys(r reading, n topology.NodeState) (out []problem) {
	x := r.extras[n.Name]
	if len(x.sequenceGrants) > 0 {
		out = append(out, problem{
			Node: n.Name, Code: "sequence_grant", Severity: warning, Remedy: "on every node: " + strings.Join(x.sequenceGrants, "; "),
			Detail: "Healer's role may not advance all sequences after a promotion, so numbers could be given twice",
		})
	}
	for i := 1; i < len(x.members); i++ {
		c := standbyCheck{member: x.members[i], primary: x.members[0], node: n}
		switch {
		case c.problem != "":
			c.add(warning, "standby_unreachable", "cannot be read: "+c.problem, "start it with hot_standby = on and let Healer's role in, or remove it from the dsn")
		case c.System != c.primary.System:
			c.add(warning, "standby_foreign", "is no copy of the node's primary", "remove it from the dsn")
		case !c.Standby:
			c.add(warning, "second_primary", "is a primary too: clients and subscriptions may reach either", "stop the old primary, and make it a standby with pg_rewind")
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
	member
	primary member
	node    topology.NodeState
	found   []problem
}

func (c *standbyCheck) add(s severity, code, detail, remedy string) {
	c.found = append(c.found, problem{Node: c.node.Name, Code: code, Severity: s, Detail: "server " + c.at + " " + detail, Remedy: remedy})
}

// The ways to make a setting count.
const reload, restart = "reload", "restart"

func (c *standbyCheck) want(name, value, then, why string) {
	if got, has := c.Settings[name]; has && got != value {
		c.add(warning, "standby_setting", fmt.Sprintf("has %s = '%s': %s", name, got, why),
			fmt.Sprintf("on %s: ALTER SYSTEM SET %s = '%s', and %s it", c.at, name, value, then))
	}
}

func (c *standbyCheck) settings() {
	c.want("wal_level", "logical", restart, "once it is promoted, no node can read from it")
	c.want("track_commit_timestamp", "on", restart, "its promotion discards all commit timestamps, which decide conflicts")
	for _, name := range capacities() {
		has, _ := strconv.Atoi(c.Settings[name])
		if need, _ := strconv.Atoi(c.primary.Settings[name]); has < need {
			c.want(name, c.primary.Settings[name], restart, "that is less than the primary has")
		}
	}
	for _, s := range [][2]string{{"max_slot_wal_keep_size", "-1"}, {"idle_replication_slot_timeout", "0"}} {
		if c.primary.Settings[s[0]] == s[1] {
			c.want(s[0], s[1], reload, "unlike the primary, it may invalidate a slot that is needed")
		}
	}
	if loaded, has := c.Settings["shared_preload_libraries"]; has && !strings.Contains(loaded, c.node.Engine) {
		c.add(warning, "standby_setting", "does not load "+c.node.Engine, "on "+c.at+": add it to shared_preload_libraries, and restart it")
	}
}

// synchronization: from PostgreSQL 17 on the standby can have the slots that the other nodes read from.
func (c *standbyCheck) synchronization() {
	const lacks = "it does not get the slots that the other nodes read from, so every failover needs a readmission"
	own := c.Settings["primary_slot_name"]
	if _, can := c.Settings["sync_replication_slots"]; !can || c.node.Engine != "" {
		return
	}
	before := len(c.found)
	c.want("sync_replication_slots", "on", reload, lacks)
	c.want("hot_standby_feedback", "on", reload, lacks)
	if own == "" {
		c.add(warning, "standby_setting", "has no primary_slot_name: "+lacks, "make a physical slot on the primary, and name it in primary_slot_name on "+c.at)
	}
	if c.NoDatabase {
		c.add(warning, "standby_setting", "has no dbname in primary_conninfo: "+lacks, "on "+c.at+": add dbname="+c.node.Database+" to it")
	}
	if len(c.found) == before {
		c.missingSlots()
	}
	if c.awaits(own) {
		c.add(warning, "standby_setting", fmt.Sprintf("has its own slot %q in synchronized_standby_slots: once it is promoted, it sends nothing to the other nodes", own),
			"on "+c.at+": remove the name from that setting")
	}
	if own != "" && !c.primary.awaits(own) {
		c.add(info, "standby_not_awaited", "may lack transactions that other nodes have received",
			fmt.Sprintf("on the primary: add %s to synchronized_standby_slots, if replication may stop while that standby is away", own))
	}
}

func (m member) awaits(slot string) bool {
	return slices.Contains(strings.FieldsFunc(m.Settings["synchronized_standby_slots"], func(r rune) bool { return strings.ContainsRune(`, "`, r) }), slot)
}

func (m member) slot(name string) (memberSlot, bool) {
	if i := slices.IndexFunc(m.Slots, func(s memberSlot) bool { return s.Name == name }); i >= 0 {
		return m.Slots[i], true
	}
	return memberSlot{}, false
}

func (c *standbyCheck) missingSlots() {
	for _, s := range c.node.Slots {
		if here, has := c.slot(s.Name); s.Kind != topology.SlotMesh || has && !here.Lost {
			continue
		}
		remedy := "wait until the primary has been written to; the log of " + c.at + " says what the slot waits for"
		if there, _ := c.primary.slot(s.Name); !there.Failover {
			remedy = fmt.Sprintf("on %s: disable its subscription to %s, SET (failover = true), and enable it: docs/failover.md", s.To, c.node.Name)
		}
		c.add(warning, "standby_slot_missing", fmt.Sprintf("lacks slot %q, from which %s reads", s.Name, s.To), remedy)
	}
}

// leftSlots: a former primary still has Healer's slots, unless it was rewound.
func (c *standbyCheck) leftSlots() {
	for _, s := range c.node.Slots {
		if here, has := c.slot(s.Name); has && !here.Synced && (s.Kind == topology.SlotRecovery || s.Kind == topology.SlotHistory) {
			c.add(warning, "standby_slot_left", fmt.Sprintf("has slot %q from its time as primary: it holds back WAL, and stops the synchronization of slots", s.Name),
				"on "+c.at+": SELECT pg_drop_replication_slot("+postgres.Literal(s.Name)+")")
		}
	}
}
