package config

import (
	"encoding/base64"
	"path/filepath"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"
)

// root reads the whole file into c and then compares its parts.
func (r *reader) root(n ast.Node, c *Config, check DSNCheck) {
	v := value{r: r, node: n}
	v.mapping([]field{
		{name: "cluster", need: "name the cluster, such as `cluster: app`", read: named(&c.Cluster, "a-z0-9-", "app")},
		{name: "engine", read: oneOf(&c.Engine,
			choice{word: string(EngineAuto)}, choice{word: string(EngineNative)}, choice{word: string(EnginePglogical)},
			choice{word: string(EngineSpock)})},
		{name: "mode", read: oneOf(&c.Mode,
			choice{word: string(ModeObserve)}, choice{word: string(ModeAdvise)}, choice{word: string(ModeAuto)})},
		{name: "profile", read: oneOf(&c.Profile, choice{word: string(HandsOff)})},
		{name: "writers", read: oneOf(&c.Writers, choice{word: string(WritersAll)}, choice{word: string(WritersPrimary)})},
		{name: "commit", read: oneOf(&c.Commit, choice{word: string(CommitLocal)}, choice{word: string(CommitQuorum)})},
		{
			name: "nodes", need: "list the nodes of the mesh, each with name, dsn, gossip and api",
			read: func(v value) { c.Nodes = v.members(check) },
		},
		{name: "witnesses", read: func(v value) { c.Witnesses = v.witnesses() }},
		{name: "secrets", read: directory(&c.Secrets)},
		{name: "api", read: func(v value) { v.api(&c.API) }},
		{name: "nats", read: func(v value) { v.nats(&c.NATS) }},
		{name: "gossip", read: func(v value) {
			v.mapping([]field{{name: "keys", read: keyFile(&c.Gossip.Keys)}})
		}},
		{name: "detection", read: detection(&c.Detection)},
		{name: "recovery", read: recovery(&c.Recovery)},
		{name: "keeper", read: func(v value) {
			v.mapping([]field{{name: "interval", read: duration(&c.Keeper.Interval, 10*time.Millisecond, time.Minute)}})
		}},
		{name: "slots", read: func(v value) {
			v.mapping([]field{
				{name: "warn_bytes", read: size(&c.Slots.WarnBytes)},
				{name: "max_bytes", read: size(&c.Slots.MaxBytes)},
				{name: "release_after", read: duration(&c.Slots.ReleaseAfter, 0, 365*24*time.Hour)},
				{name: "release_mesh_slots", read: yesNo(&c.Slots.ReleaseMeshSlots)},
			})
		}},
		{name: "history", read: history(&c.History)},
		{name: "verification", read: func(v value) {
			v.mapping([]field{
				{name: "mode", read: oneOf(&c.Verification.Mode, choice{word: string(VerifyOff)}, choice{word: string(VerifyContinuously)})},
				{name: "repair", read: oneOf(&c.Verification.Repair, choice{word: string(ReportRows)}, choice{word: string(RepairRows)})},
				{name: "interval", read: duration(&c.Verification.Interval, time.Second, 10*time.Minute)},
				{name: "max_rows_per_second", read: count(&c.Verification.MaxRowsPerSecond, 10, 1_000_000)},
				{name: "every", read: duration(&c.Verification.Every, time.Minute, 365*24*time.Hour)},
				{name: "window", read: window(&c.Verification.Window)},
			})
		}},
		{name: "conflicts", read: func(v value) {
			v.mapping([]field{
				{name: "by_column", read: tables(&c.ByColumn)},
				{name: "duplicates", read: oneOf(&c.Duplicates, choice{word: string(StopAtDuplicates)}, choice{word: string(MergeDuplicates)})},
				{name: "merge", read: tables(&c.Merge)},
			})
		}},
		{name: "repairs", read: repairs(&c.Repairs)},
		{name: "links", read: links(&c.Links)},
		{name: "ddl_triggers", read: yesNo(&c.Schema.Triggers)},
		{name: "schema", read: schemaSection(&c.Schema)},
		{name: "roles", read: rolesSection(&c.Roles)},
		{name: "primary", read: primary(&c.Primary)},
		{name: "hooks", read: func(v value) { c.Hooks = v.hooks() }},
	})
	r.useProfile(c)
	c.useSecrets()
	r.crossCheck(c)
}

// members reads the nodes. An empty item keeps its index, so that the paths in
// problems match the file.
func (v value) members(check DSNCheck) []Node {
	var nodes []Node
	count, ok := v.list(func(i int, item value) {
		nodes = append(nodes, make([]Node, i+1-len(nodes))...)
		nodes[i] = item.member(check)
	})
	if ok && count == 0 {
		v.bad("lists no node", "list every node")
	}
	return nodes
}

// member reads one node. A node with problems is kept all the same, so that
// the checks between nodes see it.
func (v value) member(check DSNCheck) Node {
	var n Node
	v.mapping([]field{
		{name: "name", need: "name the node, such as n1", read: named(&n.Name, "a-z0-9_-", "n1")},
		{
			name: "dsn", need: "say how to connect, such as \"host=10.0.0.1 dbname=app user=healer\"",
			read: dsn(&n.DSN, check),
		},
		{name: "gossip", need: "give the agent's gossip address, such as 10.0.0.1:7941", read: hostport(&n.Gossip)},
		{name: "api", need: "give the agent's HTTP address, such as 10.0.0.1:8081", read: hostport(&n.API)},
		{name: "nats", read: natsOf(&n.NATS)},
		{name: "listen", read: ipAddress(&n.Listen)},
	})
	return n
}

// witnesses reads the witnesses. An empty item keeps its index.
func (v value) witnesses() []Witness {
	var all []Witness
	v.list(func(i int, item value) {
		all = append(all, make([]Witness, i+1-len(all))...)
		w := &all[i]
		item.mapping([]field{
			{name: "name", need: "name the witness, such as w1", read: named(&w.Name, "a-z0-9_-", "w1")},
			{name: "gossip", need: "give the witness's gossip address, such as 10.0.0.9:7941", read: hostport(&w.Gossip)},
			{name: "api", need: "give the witness's HTTP address, such as 10.0.0.9:8081", read: hostport(&w.API)},
			{name: "nats", read: natsOf(&w.NATS)},
			{name: "listen", read: ipAddress(&w.Listen)},
		})
	})
	return all
}

func natsOf(n *NodeNATS) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "client", need: "give the address for clients, such as 10.0.0.1:4222", read: hostport(&n.Client)},
			{name: "cluster", need: "give the address for the other servers, such as 10.0.0.1:6222", read: hostport(&n.Cluster)},
		})
	}
}

func detection(d *Detection) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "probe_interval", read: duration(&d.ProbeInterval, 10*time.Millisecond, time.Minute)},
			{name: "probe_timeout", read: noting(&d.Fixed.ProbeTimeout, duration(&d.ProbeTimeout, 10*time.Millisecond, time.Minute))},
			{name: "silent_after", read: noting(&d.Fixed.SilentAfter, duration(&d.SilentAfter, 100*time.Millisecond, 10*time.Minute))},
			{name: "evidence_ttl", read: noting(&d.Fixed.EvidenceTTL, duration(&d.EvidenceTTL, 100*time.Millisecond, 10*time.Minute))},
			{name: "startup_grace", read: duration(&d.StartupGrace, 100*time.Millisecond, 10*time.Minute)},
			{name: "failover_grace", read: duration(&d.FailoverGrace, 0, 10*time.Minute)},
			{name: "quorum", read: oneOf(&d.Quorum, choice{word: string(QuorumMajority)}, choice{word: string(QuorumHalf)})},
			{name: "flap_after", read: count(&d.FlapAfter, 1, 1000)},
			{name: "flap_window", read: duration(&d.FlapWindow, time.Second, 24*time.Hour)},
			{name: "hold_down", read: duration(&d.HoldDown, 100*time.Millisecond, time.Hour)},
			{name: "hold_down_max", read: duration(&d.HoldDownMax, 100*time.Millisecond, 24*time.Hour)},
			{name: "gossip", read: func(v value) {
				v.mapping([]field{
					{name: "probe_interval", read: duration(&d.Gossip.ProbeInterval, 10*time.Millisecond, time.Minute)},
					{name: "probe_timeout", read: duration(&d.Gossip.ProbeTimeout, 10*time.Millisecond, time.Minute)},
					{name: "interval", read: duration(&d.Gossip.Interval, 10*time.Millisecond, time.Minute)},
				})
			}},
		})
	}
}

// noting reads a value, and notes that the file gives it.
func noting(given *bool, read func(value)) func(value) {
	return func(v value) {
		*given = true
		read(v)
	}
}

func recovery(c *Recovery) func(value) {
	return func(v value) {
		v.mapping([]field{
			{name: "conflicts", read: oneOf(&c.Conflicts,
				choice{word: string(LastUpdateWins)}, choice{word: string(ApplyRemote)},
				choice{word: string(KeepLocal)}, choice{word: string(StopAtConflict)},
				choice{word: "first_update_wins", refused: "is not supported in this release"},
				choice{word: "error", refused: `is called "stop" in Healer`})},
			{name: "fallback", read: oneOf(&c.Fallback, choice{word: string(RefuseGap)}, choice{word: string(CarryRows)})},
			{name: "ddl", read: oneOf(&c.DDL,
				choice{word: string(StopAtDDL)}, choice{word: string(ApplyDDL)}, choice{word: string(ReplayDDL)})},
			{name: "readmit", read: oneOf(&c.Readmit, choice{word: string(ReadmitByHand)}, choice{word: string(ReadmitByAgents)})},
			{name: "rebuild", read: oneOf(&c.Rebuild, choice{word: string(ReadmitByHand)}, choice{word: string(ReadmitByAgents)})},
			{name: "rebuild_after", read: duration(&c.RebuildAfter, 0, 365*24*time.Hour)},
			{name: "drain_timeout", read: duration(&c.DrainTimeout, 100*time.Millisecond, time.Hour)},
			{name: "step_timeout", read: duration(&c.StepTimeout, time.Second, 24*time.Hour)},
			{name: "subscribe_timeout", read: duration(&c.SubscribeTimeout, time.Second, 30*24*time.Hour)},
			{name: "verify_timeout", read: duration(&c.VerifyTimeout, time.Second, 24*time.Hour)},
			{name: "hold_down", read: duration(&c.HoldDown, 0, 24*time.Hour)},
		})
	}
}

// window reads a part of the day.
func window(dst *Window) func(value) {
	return func(v value) {
		s, ok := v.word()
		if !ok {
			return
		}
		from, to, both := strings.Cut(s, "-")
		begin, beginErr := time.Parse("15:04", strings.TrimSpace(from))
		end, endErr := time.Parse("15:04", strings.TrimSpace(to))
		if !both || beginErr != nil || endErr != nil || begin.Equal(end) {
			v.bad(show(s)+" is not a time range", "write two times with a dash between them, such as \"01:00-05:00\"")
			return
		}
		midnight := begin.Truncate(24 * time.Hour)
		*dst = Window{From: begin.Sub(midnight), To: end.Sub(midnight)}
	}
}

// dsn reads a connection string. Its value is never shown; the error of the
// check is.
func dsn(dst *string, check DSNCheck) func(value) {
	return func(v value) {
		s, ok := v.word()
		if !ok {
			return
		}
		*dst = s
		if s == "" {
			v.bad("is empty", "say how to connect, such as \"host=10.0.0.1 dbname=app user=healer\"")
			return
		}
		if check == nil {
			return
		}
		server, err := check(s)
		if err != nil {
			v.bad("cannot be read: "+hide(strings.Join(strings.Fields(err.Error()), " ")),
				"correct that; a valid dsn has key=value words, such as \"host=10.0.0.1 dbname=app user=healer\", or is a URL, such as \"postgres://healer@10.0.0.1/app\"")
			return
		}
		v.r.servers[v.path] = server
	}
}

// path reads the path of a file. It must be absolute, because agents and commands
// start in different directories.
func path(dst *string) func(value) {
	return func(v value) {
		s, ok := v.word()
		switch {
		case !ok || s == "":
		case !filepath.IsAbs(s):
			v.bad(show(s)+" is not an absolute path", "write the full path, such as /etc/healer/ca.pem")
		default:
			*dst = s
		}
	}
}

// keyFile reads the path of a file of keys. A key itself does not belong here,
// because more people may read this file; if there is one, it is not shown.
func keyFile(dst *string) func(value) {
	return func(v value) {
		s, _ := v.word()
		if raw, err := base64.StdEncoding.DecodeString(s); err == nil && len(raw) >= 16 {
			v.bad("is a key, but must be the path of a key file",
				"write the key into a file that only the agent's user can read, and its name here, such as /etc/healer/gossip.keys")
			return
		}
		secretPath(dst)(v)
	}
}
