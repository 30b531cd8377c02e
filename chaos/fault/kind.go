package fault

import (
	"slices"
	"strings"
)

// Kind is what a fault does.
type Kind string

// The kinds of faults.
const (
	ServerKill          Kind = "server_kill"
	PostmasterKill      Kind = "postmaster_kill"
	ServerStop          Kind = "server_stop"
	ServerFreeze        Kind = "server_freeze"
	RecoveryCrash       Kind = "recovery_crash"
	RestartStorm        Kind = "restart_storm"
	NodeKill            Kind = "node_kill"
	ProcessKill         Kind = "process_kill"
	ProcessFreeze       Kind = "process_freeze"
	BackendsTerminate   Kind = "backends_terminate"
	AgentKill           Kind = "agent_kill"
	AgentStop           Kind = "agent_stop"
	AgentFreeze         Kind = "agent_freeze"
	ClockStep           Kind = "clock_step"
	LinkCut             Kind = "link_cut"
	LinkSlow            Kind = "link_slow"
	LinkNarrow          Kind = "link_narrow"
	LinkReset           Kind = "link_reset"
	LinkHalfOpen        Kind = "link_half_open"
	LinkRefuse          Kind = "link_refuse"
	NATSServerLoss      Kind = "nats_server_loss"
	NATSLeaderLoss      Kind = "nats_leader_loss"
	NATSGone            Kind = "nats_gone"
	DiskFull            Kind = "disk_full"
	SlotDrop            Kind = "slot_drop"
	SubscriptionDisable Kind = "subscription_disable"
	DDL                 Kind = "ddl"
	BackupRestore       Kind = "backup_restore"
	Failover            Kind = "failover"
	ReadOnlyDatabase    Kind = "read_only_database"
	TimeLimits          Kind = "time_limits"
	DisableOnError      Kind = "disable_on_error"
	SubscriptionDrop    Kind = "subscription_drop"
	SilentWrite         Kind = "silent_write"
	DuplicateKey        Kind = "duplicate_key"
	TableLock           Kind = "table_lock"
	LoginRefuse         Kind = "login_refuse"
	TableRewrite        Kind = "table_rewrite"
	VacuumFull          Kind = "vacuum_full"
	VacuumFreeze        Kind = "vacuum_freeze"
	TableRename         Kind = "table_rename"
	ColumnRename        Kind = "column_rename"
	ColumnDrop          Kind = "column_drop"
	Deploy              Kind = "deploy"
	BulkLoad            Kind = "bulk_load"
	Purge               Kind = "purge"
	Switchover          Kind = "switchover"
	HAProxyReload       Kind = "haproxy_reload"
	LongAbsence         Kind = "long_absence"
	NodeWipe            Kind = "node_wipe"
	AgentWipe           Kind = "agent_wipe"
	ApplyRefuse         Kind = "apply_refuse"
	ServerReload        Kind = "server_reload"
	Pause               Kind = "pause"
	Command             Kind = "command"
)

// Entry is a row of the table of kinds.
type Entry struct {
	Kind Kind
	// Text describes the effect, Proof what shows it.
	Text, Proof string
	// Needs is what the machine must support; empty if any machine can make the fault.
	Needs string
	// Staging: it can be made in a user's own cluster.
	Staging bool
	// Takes are the parameters that it accepts, Requires those among them that it cannot do without.
	Takes, Requires []string
	inject          injection
}

// Kinds returns the table of all kinds, in the order of the documentation.
func Kinds() []Entry {
	node, link := []string{"node"}, []string{"node", "peer", "link"}
	with := func(more ...string) []string { return append([]string{"node"}, more...) }
	const local = "use a local cluster with `primary: true`"
	front := ability[fronted]("no clients follow the primary", "add primary: true")
	wipes := ability[wiper]("no agent's files can be removed", local)
	provisions := ability[provisioner]("no host can be provisioned again", local)
	return []Entry{
		{Kind: ServerKill, Text: "SIGKILL of every process of the server", Proof: "no process of it is left", Takes: node, Requires: node, inject: having(mortalServer, serverKill)},
		{Kind: PostmasterKill, Text: "SIGKILL of the postmaster alone", Proof: "the postmaster is reaped", Takes: node, Requires: node, inject: having(mortalServer, postmasterKill)},
		{Kind: ServerStop, Text: "a smart, fast or immediate shutdown", Proof: "no process of it is left", Takes: with("mode"), Requires: node, inject: having(mortalServer, serverStop)},
		{Kind: ServerFreeze, Text: "SIGSTOP of every process of the server, SIGCONT at the end", Proof: "all are in state T", Takes: node, Requires: node, inject: having(serverOf, serverFreeze)},
		{Kind: RecoveryCrash, Text: "SIGKILL of the server, and again while it recovers from that", Proof: "its log has begun a recovery that it has not ended", Takes: node, Requires: node, inject: having(mortalServer, recoveryCrash)},
		{Kind: RestartStorm, Text: "immediate restarts, one after the other", Proof: "each start has taken a connection", Takes: with("times"), Requires: node, inject: having(mortalServer, restartStorm)},
		{Kind: NodeKill, Text: "SIGKILL of the server and of the agent at the same instant: the loss of a host", Proof: "no process of either is left", Takes: node, Requires: node, inject: nodeKill},
		{Kind: ProcessKill, Text: "SIGKILL of a backend, a walsender or an apply worker: the server restarts all of its processes", Proof: "the process is gone", Takes: with("peer", "process"), Requires: with("process"), inject: having(mortalServer, processKill)},
		{Kind: ProcessFreeze, Text: "SIGSTOP of a backend, a walsender or an apply worker, SIGCONT at the end", Proof: "it is in state T", Takes: with("peer", "process"), Requires: with("process"), inject: having(serverOf, processFreeze)},
		{Kind: BackendsTerminate, Text: "pg_terminate_backend of every client's session", Proof: "how many sessions it ended", Staging: true, Takes: node, Requires: node, inject: backendsTerminate},
		{Kind: AgentKill, Text: "SIGKILL of the agent", Proof: "its process is reaped", Takes: node, Requires: node, inject: agentKill},
		{Kind: AgentStop, Text: "SIGTERM of the agent, which ends in order", Proof: "its process is reaped", Takes: node, Requires: node, inject: having(mortalAgent, agentStop)},
		{Kind: AgentFreeze, Text: "SIGSTOP of the agent, SIGCONT at the end", Proof: "it is in state T", Takes: node, Requires: node, inject: having(agentOf, agentFreeze)},
		{Kind: ClockStep, Text: "the agent's wall clock steps by an offset, and back", Proof: "what the agent's HTTP server says the time is", Needs: needsClock, Takes: with("offset"), Requires: with("offset"), inject: having(agentOf, clockStep)},
		{Kind: LinkCut, Text: "no byte passes, both ways or one way; the connections stay", Proof: "the other end gives no sign of life", Needs: needsNetwork, Staging: true, Takes: append(link, "way"), Requires: []string{"node", "link"}, inject: having(wiresOf, Bend{Cut: Both}.bend)},
		{Kind: LinkSlow, Text: "each chunk takes longer, both ways", Proof: "a sign of life takes twice the delay", Needs: needsNetwork, Staging: true, Takes: append(link, "delay"), Requires: []string{"node", "link", "delay"}, inject: having(wiresOf, Bend{}.bend)},
		{Kind: LinkNarrow, Text: "the link passes at most so many bytes a second", Proof: "a sign of life takes its bytes' time", Staging: true, Takes: append(link, "rate"), Requires: []string{"node", "link", "rate"}, inject: having(wiresOf, Bend{}.bend)},
		{Kind: LinkReset, Text: "the connections that exist are reset", Proof: "how many they were", Staging: true, Takes: link, Requires: []string{"node", "link"}, inject: having(wiresOf, linkReset)},
		{Kind: LinkHalfOpen, Text: "the server's side of each connection is reset, and the client is not notified", Proof: "the client's side stays, and no answer comes", Staging: true, Takes: link, Requires: []string{"node", "link"}, inject: having(wiresOf, Bend{HalfOpen: true}.bend)},
		{Kind: LinkRefuse, Text: "the port refuses: connections are reset, new ones refused", Proof: "a connection is refused", Staging: true, Takes: link, Requires: []string{"node", "link"}, inject: having(wiresOf, Bend{Refuse: true}.bend)},
		{Kind: NATSServerLoss, Text: "one agent's NATS server is cut off from the others", Proof: "its route gives no sign of life", Needs: needsNetwork, Takes: node, Requires: node, inject: having(routesOf, Bend{Cut: Both}.bend)},
		{Kind: NATSLeaderLoss, Text: "SIGKILL of the agent whose NATS server leads the stream of events", Proof: "its process is reaped", inject: natsLeaderLoss},
		{Kind: NATSGone, Text: "all NATS servers are cut off from each other: the stream has no leader", Proof: "no route gives a sign of life", Needs: needsNetwork, inject: having(routesOf, Bend{Cut: Both}.bend)},
		{Kind: DiskFull, Text: "the file system with the server's data has no byte left", Proof: "what it says is left", Needs: needsDisk, Takes: node, Requires: node, inject: having(mortalServer, diskFull)},
		{Kind: SlotDrop, Text: "another program drops a slot", Proof: "the slot was there, and is dropped", Takes: with("peer", "slot"), Requires: with("slot"), inject: slotDrop},
		{Kind: SubscriptionDisable, Text: "another program disables a subscription, and enables it at the end", Proof: "the catalog says that it is disabled", Staging: true, Takes: with("peer", "subscription"), Requires: node, inject: subscriptionDisable},
		{Kind: DDL, Text: "a column is added to a replicated table on every node that can be reached, on the others at the end", Proof: "the catalogs have the column", inject: ddl},
		{Kind: BackupRestore, Text: "the node is lost, and comes back with the data that it had before its last transactions", Proof: "another node has applied what its data has not", Takes: with("delay"), Requires: node, inject: having(mortalServer, backupRestore)},
		{Kind: Failover, Text: "the node's standby gets nothing more, the primary is killed after `delay`, and the standby is promoted at the end", Proof: "how much WAL the standby lacks", Takes: with("standby", "delay"), Requires: with("standby"), inject: having(serverOf, failover)},
		{Kind: ReadOnlyDatabase, Text: "new sessions on the node's database may only read, unless they say otherwise", Proof: "the catalog has the setting", Staging: true, Takes: node, Requires: node, inject: setDatabase("default_transaction_read_only=on")},
		{Kind: TimeLimits, Text: "new sessions on the node's database are ended when they idle, wait or work for seconds, unless they say otherwise", Proof: "the catalog has the settings", Staging: true, Takes: node, Requires: node, inject: setDatabase("idle_session_timeout=1s", "idle_in_transaction_session_timeout=1s", "lock_timeout=1s", "statement_timeout=2s", "transaction_timeout=2s")},
		{Kind: DisableOnError, Text: "the node's subscriptions are disabled by the first failure of their workers", Proof: "the catalog says so", Takes: with("peer"), Requires: node, inject: disableOnError},
		{Kind: SubscriptionDrop, Text: "another program drops a subscription and leaves its slot; at the end it is made again and goes on where it was", Proof: "the catalog has no such subscription", Takes: with("peer"), Requires: with("peer"), inject: subscriptionDrop},
		{Kind: SilentWrite, Text: "rows are changed in a transaction that the mesh does not send, because it has a replication origin of no node", Proof: "the transaction has committed", Needs: "`verify: true`", Takes: node, Requires: node, inject: silentWrite},
		{Kind: DuplicateKey, Text: "the node and the peer insert the same key at once", Proof: "both transactions have committed", Needs: needsHealLinks, Takes: with("peer"), Requires: with("peer"), inject: duplicateKey},
		{Kind: TableLock, Text: "a table that the peer writes to is locked on the node", Proof: "an apply worker waits for the lock", Needs: needsHealLinks, Takes: with("peer"), Requires: with("peer"), inject: tableLock},
		{Kind: LoginRefuse, Text: "the node refuses the login of the peer's subscription", Proof: "its session was ended", Needs: needsHealLinks, Takes: with("peer"), Requires: with("peer"), inject: loginRefuse},
		{Kind: TableRewrite, Text: "`ALTER COLUMN ... TYPE`; with `hidden`, later DDL covers its traces in the catalogs", Proof: "the nodes have accepted it", Needs: needsClients, Takes: []string{"table", "hidden", "delay"}, inject: asChore((*chore).rewrite)},
		{Kind: VacuumFull, Text: "`VACUUM FULL`", Proof: "the nodes have accepted it", Needs: needsClients, Takes: []string{"table", "delay"}, inject: asChore((*chore).vacuumFull)},
		{Kind: VacuumFreeze, Text: "`VACUUM FREEZE`", Proof: "the nodes have accepted it", Needs: needsClients, Takes: []string{"table", "delay"}, inject: asChore((*chore).vacuumFreeze)},
		{Kind: TableRename, Text: "the table `item` is renamed", Proof: "the nodes have accepted it", Needs: needsClients, Takes: with("peer", "delay"), inject: asChore((*chore).renameTable)},
		{Kind: ColumnRename, Text: "a column of `item` is renamed", Proof: "the nodes have accepted it", Needs: needsClients, Takes: with("peer", "delay"), inject: asChore((*chore).renameColumn)},
		{Kind: ColumnDrop, Text: "a column of `item` is dropped", Proof: "the nodes have accepted it", Needs: needsClients, Takes: with("peer", "delay"), inject: asChore((*chore).dropColumn)},
		{Kind: BulkLoad, Text: "one `COPY` adds 1,000 rows to `item`", Proof: "the transaction has committed", Needs: needsClients, Takes: node, Requires: node, inject: asChore((*chore).load)},
		{Kind: Purge, Text: "one `DELETE` removes up to two thirds of `item`", Proof: "the transaction has committed", Needs: needsClients, Takes: node, Requires: node, inject: asChore((*chore).purge)},
		{Kind: Deploy, Text: "the application's next release is migrated on this node alone", Proof: "the transaction has committed; for roaming clients, it is queued", Needs: "`hands_off` or `roaming`", Takes: node, Requires: node, inject: deploy},
		{Kind: Switchover, Text: "the node is told to hand the role of the primary to the peer; left out if it refuses for 3 seconds", Proof: "its agent names the new primary", Needs: needsPrimary, Takes: with("peer"), Requires: node, inject: having(front, switchover)},
		{Kind: HAProxyReload, Text: "HAProxy is reloaded, and its old worker keeps its sessions", Proof: "its master has started a new worker", Needs: needsPrimary, inject: having(front, haproxyReload)},
		{Kind: LongAbsence, Text: "the host is lost, and the others write WAL until they have given up its slots", Proof: "the slots are gone", Needs: needsPrimary, Takes: node, Requires: node, inject: longAbsence},
		{Kind: NodeWipe, Text: "the host is lost with its disks, and comes back with an empty database and a new agent", Proof: "the data of both is replaced", Needs: needsPrimary, Takes: node, Requires: node, inject: having(provisions, nodeWipe)},
		{Kind: AgentWipe, Text: "SIGKILL of the agent, which comes back without its data directory", Proof: "the directory is removed", Needs: needsPrimary, Takes: node, Requires: node, inject: having(wipes, agentWipe)},
		{Kind: ApplyRefuse, Text: "the peer commits a row that a trigger refuses on the node, until the node is rebuilt", Proof: "the transaction has committed", Needs: "`tutorial: true`", Takes: with("peer"), Requires: with("peer"), inject: applyRefuse},
		{Kind: ServerReload, Text: "`pg_reload_conf()`; left out if the server does not answer", Proof: "the postmaster is signalled", Takes: node, Requires: node, inject: serverReload},
		{Kind: Pause, Text: "healing is paused, of the node or of all, and resumed at the end", Proof: "an agent has accepted the order", Needs: needsPrimary, Takes: node, inject: having(front, pauseHealing)},
		{Kind: Command, Text: "a program of yours makes the fault, another ends it", Proof: "the program's exit code is 0", Staging: true, Takes: with("run", "undo", "lost"), Requires: []string{"run", "undo"}, inject: command},
	}
}

const (
	needsNetwork   = "for links between agents root and /dev/net/tun"
	needsHealLinks = "`heal_links: true`"
	needsPrimary   = "`primary: true`"
	needsClients   = "clients"
	needsDisk      = "root, which may mount a tmpfs"
	needsClock     = "x86-64, and the right to trace the agent"
)

func (k Kind) entry() (Entry, bool) {
	all := Kinds()
	i := slices.IndexFunc(all, func(e Entry) bool { return e.Kind == k })
	if i < 0 {
		return Entry{}, false
	}
	return all[i], true
}

// Staging reports whether the kind can be made in a user's own cluster.
func (k Kind) Staging() bool {
	e, _ := k.entry()
	return e.Staging
}

// Takes reports whether a fault of the kind may have the parameter.
func (k Kind) Takes(parameter string) bool {
	e, _ := k.entry()
	return slices.Contains(e.Takes, parameter)
}

func names() (all []string) {
	for _, e := range Kinds() {
		all = append(all, string(e.Kind))
	}
	slices.Sort(all)
	return all
}

// Table renders the table of kinds in Markdown, for the documentation.
func Table() string {
	var b strings.Builder
	b.WriteString("| fault | what it does | takes | proof that it took effect | needs |\n|---|---|---|---|---|\n")
	for _, e := range Kinds() {
		takes := make([]string, 0, len(e.Takes))
		for _, p := range e.Takes {
			if slices.Contains(e.Requires, p) {
				p = "**" + p + "**"
			}
			takes = append(takes, p)
		}
		b.WriteString("| `" + string(e.Kind) + "` | " + e.Text + " | " + strings.Join(takes, ", ") + " | " + e.Proof + " | " + e.Needs + " |\n")
	}
	return b.String()
}
