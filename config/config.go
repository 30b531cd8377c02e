package config

import (
	"slices"
	"strings"
	"time"

	"healer/topology"
)

// Engine is the replication engine that makes the nodes a mesh.
type Engine string

// The engines of this release.
const (
	// EngineAuto is the engine that the nodes' catalogs show.
	EngineAuto Engine = "auto"
	// EngineNative is PostgreSQL's own logical replication with
	// origin = none, 16 and later.
	EngineNative Engine = "native"
	// EnginePglogical is the extension pglogical 2.4, on PostgreSQL 15 and later.
	EnginePglogical Engine = "pglogical"
	// EngineSpock is pgEdge's extension Spock, 5 and 6.
	EngineSpock Engine = "spock"
)

// Mode says how much an agent may do by itself.
type Mode string

// The modes, from the least to the most active.
const (
	// ModeObserve detects, reports and shows its plans; it runs none.
	ModeObserve Mode = "observe"
	// ModeAdvise runs the plans that an operator has approved.
	ModeAdvise Mode = "advise"
	// ModeAuto runs its plans by itself.
	ModeAuto Mode = "auto"
)

// Quorum is how many members must accuse a node before it has failed.
type Quorum string

// The quorums. Destructive actions always need the majority.

const (
	// QuorumMajority needs more than half of the configured members.
	QuorumMajority Quorum = "majority"
	// QuorumHalf needs only half of them when the evidence is positive:
	// connections refused, not merely unanswered.
	QuorumHalf Quorum = "half"
)

// Conflicts says how concurrent writes of one row are resolved: one of a lost
// node, and one of a survivor.
type Conflicts string

// The policies; docs/conflicts.md says what each means for every kind of conflict.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and on a
	// tie that of the node with the greater name.
	LastUpdateWins Conflicts = "last_update_wins"
	// ApplyRemote prefers the lost node's writes.
	ApplyRemote Conflicts = "apply_remote"
	// KeepLocal prefers the survivors' writes.
	KeepLocal Conflicts = "keep_local"
	// StopAtConflict resolves nothing: the recovery fails and names the rows.
	StopAtConflict Conflicts = "stop"
)

// Fallback says what to do about a gap whose transactions are in no WAL any more.
type Fallback string

// The fallbacks.
const (
	// RefuseGap refuses the recovery and names what an operator can do.
	RefuseGap Fallback = "refuse"
	// CarryRows makes the laggard's rows equal to the source's.
	CarryRows Fallback = "rows"
)

// DDL says what to do about replicated DDL in a gap.
type DDL string

// The policies for DDL.
const (
	// StopAtDDL stops the recovery there and names the statement.
	StopAtDDL DDL = "stop"
	// ApplyDDL runs what changes a definition and loses nothing, and stops at the rest.
	ApplyDDL DDL = "apply"
)

// Readmit says who takes back a node that lacks transactions which others have of it.
type Readmit string

// The ways.
const (
	// ReadmitByHand leaves it to operators: healer node readmit.
	ReadmitByHand Readmit = "manual"
	// ReadmitByAgents makes its rows and the others' equal without an operator.
	ReadmitByAgents Readmit = "auto"
)

// Config is a cluster's file as it was read, with every default filled in.
type Config struct {
	// Cluster names the cluster in events, subjects and gossip.
	Cluster string
	// Engine is how the nodes replicate; default auto.
	Engine Engine
	// Mode is what the agents may do by themselves; default auto.
	Mode Mode
	// Profile has changed some of the defaults; it is empty if the file names none.
	Profile Profile
	// Writers are the nodes on which clients may write; empty if the file does not say, which means all.
	Writers Writers
	// Commit says when a commit is acknowledged; empty if the file does not say, which means local.
	Commit Commit
	// Nodes are the members in the order of the file. Agents need two at least.
	Nodes []Node
	// Witnesses probe and vote like the agents of nodes, but have no PostgreSQL.
	Witnesses []Witness

	// Secrets is the absolute path of a directory whose files are the defaults of API, NATS and Gossip.
	Secrets   string
	API       API
	NATS      NATS
	Gossip    GossipAccess
	Detection Detection
	Recovery  Recovery
	Keeper    Keeper
	Slots     Slots
	History   History
	// Verification compares rows while nothing is lost.
	Verification Verification
	Repairs      Repairs
	Links        Links
	Schema       Schema
	Roles        Roles
	// ByColumn lists the tables in which each column takes the value of the last write that changed it.
	ByColumn []topology.TableName
	// Duplicates is empty if the file does not say; then Merge decides. Merge lists the tables in which two rows with
	// one unique value are always one thing.
	Duplicates Duplicates
	Merge      []topology.TableName
	Primary    Primary
	// Hooks are run by one of the agents when something happens.
	Hooks []Hook
}

// Node is one PostgreSQL server of the mesh, with its agent.
type Node struct {
	// Name is the node's name: [a-z0-9_-], at most 32 bytes.
	Name string
	// DSN connects to the node's database, as a URL or as key=value words.
	DSN string
	// Gossip is the host:port, UDP and TCP, at which the agent gossips.
	Gossip string
	// API is the host:port of the agent's HTTP server.
	API string
	// NATS is empty when NATS.URL names an external one.
	NATS NodeNATS
	// Listen is the IP address on which the agent listens with all its ports; empty
	// means those of the addresses above, as this host resolves them.
	Listen string
}

// Witness is an agent without a server, which counts as a member.
type Witness struct {
	// Name differs from that of any node; Gossip, API and Listen are as a node's.
	Name   string
	Gossip string
	API    string
	// NATS is empty when the witness runs no embedded NATS server.
	NATS   NodeNATS
	Listen string
}

// NodeNATS is where others reach a node's embedded NATS server.
type NodeNATS struct {
	// Client is the host:port for clients, Cluster the one for its peers.
	Client  string
	Cluster string
}

// NATS says where events go.
type NATS struct {
	// URL is an external NATS, or several of its servers with commas between them;
	// empty means the one embedded in the agents.
	URL string
	// CredsFile, NKeyFile, TokenFile, or User with PasswordFile is how agents and
	// commands log in. The embedded one supports TokenFile alone.
	CredsFile, NKeyFile, TokenFile string
	User, PasswordFile             string
	// ReaderTokenFile has a second token for the embedded one, which only allows
	// reading the events.
	ReaderTokenFile string
	TLS             NATSTLS
}

// NATSTLS has the certificates of NATS and its clients.
type NATSTLS struct {
	// CAFile is the CA of the servers; CertFile and KeyFile are the client's. The
	// embedded servers use the same files, also to authenticate each other.
	CAFile, CertFile, KeyFile string
}

// GossipAccess says who may gossip.
type GossipAccess struct {
	// Keys is the absolute name of the file with the keys that gossip is
	// encrypted with; empty leaves gossip unencrypted.
	Keys string
}

// Detection tunes how soon a node is judged failed. A wrong verdict pauses
// replication from that node and does nothing else.
type Detection struct {
	// ProbeInterval is the time between two SQL probes of one node; default
	// 300ms.
	ProbeInterval time.Duration
	// ProbeTimeout bounds one SQL probe; default 500ms.
	ProbeTimeout time.Duration
	// SilentAfter is how long a node must answer nothing at all before its
	// silence counts as evidence; default 1s.
	SilentAfter time.Duration
	// EvidenceTTL is how long a member's report counts unless it is renewed;
	// default 1.5s. It is longer than ProbeInterval and ProbeTimeout together,
	// or the reports of slow probes would expire between two of them.
	EvidenceTTL time.Duration
	// StartupGrace is how long after its own start an agent declares no node
	// failed that it has never seen alive; default 10s.
	StartupGrace time.Duration
	// FailoverGrace is how long a node may be without an answer while it fails over to a
	// standby of its own; default 0s.
	FailoverGrace time.Duration
	// Quorum is how many members must report evidence; default majority.
	Quorum Quorum
	// FlapAfter failures (default 3) within FlapWindow (10m) make a node flap. It
	// is then taken back only when it has answered without a break for HoldDown
	// (5s), which doubles with each further failure up to HoldDownMax (2m).
	FlapAfter   int
	FlapWindow  time.Duration
	HoldDown    time.Duration
	HoldDownMax time.Duration
	Gossip      Gossip
	// Fixed are the timeouts that the file sets.
	Fixed FixedTimeouts
}

// FixedTimeouts says which timeouts of Detection apply as they are. The others are the least that
// applies: agents raise them to fit the round trips that they measure.
type FixedTimeouts struct {
	ProbeTimeout, SilentAfter, EvidenceTTL bool
}

// Gossip tunes the membership protocol, which raises suspicion.
type Gossip struct {
	// ProbeInterval is the time between two probes of members; default 500ms.
	ProbeInterval time.Duration
	// ProbeTimeout bounds one such probe; default 100ms.
	ProbeTimeout time.Duration
	// Interval is the time between two rounds of gossip; default 200ms.
	Interval time.Duration
}

// VerificationMode says when rows are compared while nothing is lost.
type VerificationMode string

// The modes of verification.
const (
	// VerifyOff: only by `healer verify`.
	VerifyOff VerificationMode = "off"
	// VerifyContinuously: what a node writes is compared with the others soon after.
	VerifyContinuously VerificationMode = "continuous"
)

// VerificationRepair says what follows from rows that differ while nothing is lost.
type VerificationRepair string

// The consequences.
const (
	// ReportRows reports them, and leaves them to `healer verify --repair`.
	ReportRows VerificationRepair = "report"
	// RepairRows makes them equal too: the last update wins.
	RepairRows VerificationRepair = "last_update_wins"
)

// Verification compares rows while nothing is lost.
type Verification struct {
	// Mode is off by default.
	Mode VerificationMode
	// Repair is report by default.
	Repair VerificationRepair
	// Interval is the pause between two comparisons; default 10s.
	Interval time.Duration
	// MaxRowsPerSecond limits how many rows each agent compares; 0, the default, sets no limit.
	MaxRowsPerSecond int
	// Every is how often each table is compared whole; 0, the default, never.
	Every time.Duration
	// Window is when that may begin; default at any time.
	Window Window
}

// Window is a part of each day, in the time zone of the agent's host. One that ends before it begins
// reaches over midnight; the zero Window is the whole day.
type Window struct{ From, To time.Duration }

// Open reports whether a time is in the window.
func (w Window) Open(at time.Time) bool {
	if w == (Window{}) {
		return true
	}
	now := time.Duration(at.Hour())*time.Hour + time.Duration(at.Minute())*time.Minute
	if w.From <= w.To {
		return w.From <= now && now < w.To
	}
	return w.From <= now || now < w.To
}

// Recovery bounds what a recovery may take.
type Recovery struct {
	// Conflicts says how conflicts are resolved; default last_update_wins.
	Conflicts Conflicts
	// Fallback says what to do about a gap that no slot covers; default refuse.
	Fallback Fallback
	// DDL says what to do about replicated DDL in a gap; default stop.
	DDL DDL
	// Readmit says who takes back a promoted standby or a restored server; default manual.
	Readmit Readmit
	// Rebuild says who fills a member whose database is empty; default manual. Agents wait for RebuildAfter first; default 30s.
	Rebuild      Readmit
	RebuildAfter time.Duration
	// DrainTimeout bounds the wait for an apply worker to finish what it has
	// received before its subscription is disabled; default 10s.
	DrainTimeout time.Duration
	// StepTimeout bounds a step that neither carries nor compares data, over
	// all of its attempts; default 2m. It ends what hangs: a node that dies is
	// noticed by the detector.
	StepTimeout time.Duration
	// SubscribeTimeout bounds carrying a gap across, over all attempts;
	// default 2h. What was carried stays, and the next run goes on from there.
	SubscribeTimeout time.Duration
	// VerifyTimeout bounds comparing the survivors, over all attempts; default 1h.
	VerifyTimeout time.Duration
	// HoldDown delays the recovery of a node that was taken back and is lost
	// again, so that one that flaps does not keep the others busy; default 0s.
	HoldDown time.Duration
}

// Keeper tunes the loop that makes recovery slots and moves them forward.
type Keeper struct {
	// Interval is the time between two ticks; default 200ms.
	Interval time.Duration
}

// Slots guards the WAL that slots hold back.
type Slots struct {
	// WarnBytes is the retained WAL of one slot from which it is reported as
	// at risk, in bytes; default 1GiB.
	WarnBytes int64
	// MaxBytes is the WAL that one slot may hold back for a node that stays
	// lost; then the slot is dropped. With 0, the default, only the profile sets a limit.
	MaxBytes int64
	// ReleaseAfter is how long the node must have been lost; default 1h.
	ReleaseAfter time.Duration
	// ReleaseMeshSlots lets slots be dropped that are not Healer's own: those
	// that fed the lost node, which then has to be readmitted. Default false.
	ReleaseMeshSlots bool
}

// Hook is a program that is run, or a request that is sent, at certain events.
type Hook struct {
	// On is a pattern of kinds of events, as in events.Filter.
	On string
	// Exec is a program, by its absolute path, and its arguments; there is no shell.
	Exec []string
	// Webhook is a URL that is posted to, signed with the secrets in SecretFile.
	Webhook    string
	SecretFile string
	// Service, if it is set, is told when the cluster has been in the state From or a worse one for After.
	// Webhook is then its address and SecretFile its credential, as far as it needs them.
	Service Service
	From    string
	After   time.Duration
	// Timeout bounds one run; default 10s.
	Timeout time.Duration
}

// Defaults returns a config with every default, and neither cluster nor nodes.
func Defaults() Config {
	return Config{
		Engine: EngineAuto,
		Mode:   ModeAuto,
		Detection: Detection{
			ProbeInterval: 300 * time.Millisecond,
			ProbeTimeout:  500 * time.Millisecond,
			SilentAfter:   time.Second,
			EvidenceTTL:   1500 * time.Millisecond,
			StartupGrace:  10 * time.Second,
			Quorum:        QuorumMajority,
			FlapAfter:     3,
			FlapWindow:    10 * time.Minute,
			HoldDown:      5 * time.Second,
			HoldDownMax:   2 * time.Minute,
			Gossip: Gossip{
				ProbeInterval: 500 * time.Millisecond,
				ProbeTimeout:  100 * time.Millisecond,
				Interval:      200 * time.Millisecond,
			},
		},
		Verification: Verification{Mode: VerifyOff, Repair: ReportRows, Interval: 10 * time.Second},
		Recovery: Recovery{
			Conflicts:        LastUpdateWins,
			Fallback:         RefuseGap,
			DDL:              StopAtDDL,
			Readmit:          ReadmitByHand,
			Rebuild:          ReadmitByHand,
			RebuildAfter:     30 * time.Second,
			DrainTimeout:     10 * time.Second,
			StepTimeout:      2 * time.Minute,
			SubscribeTimeout: 2 * time.Hour,
			VerifyTimeout:    time.Hour,
		},
		Repairs: Repairs{HoldAbovePercent: 25, Keep: 30 * 24 * time.Hour, MaxBytes: 1 << 30},
		Primary: Primary{Drain: 3 * time.Second},
		Keeper:  Keeper{Interval: 200 * time.Millisecond},
		Slots:   Slots{WarnBytes: 1 << 30, ReleaseAfter: time.Hour},
		History: History{Keep: time.Hour, MaxBytes: 256 << 20},
	}
}

// Node returns the named node, and false when the file has none of that name.
func (c *Config) Node(name string) (Node, bool) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return Node{}, false
	}
	return c.Nodes[i], true
}

// Names returns the nodes' names, sorted.
func (c *Config) Names() []string {
	names := make([]string, 0, len(c.Nodes))
	for _, n := range c.Nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

// Witness returns the named witness, and false when the file has none of that
// name.
func (c *Config) Witness(name string) (Witness, bool) {
	i := slices.IndexFunc(c.Witnesses, func(w Witness) bool { return w.Name == name })
	if i < 0 {
		return Witness{}, false
	}
	return c.Witnesses[i], true
}

// Members returns the addresses of all agents: those of the nodes and the witnesses.
func (c *Config) Members() []Witness {
	all := make([]Witness, 0, len(c.Nodes)+len(c.Witnesses))
	for _, n := range c.Nodes {
		all = append(all, n.Agent())
	}
	return append(all, c.Witnesses...)
}

// Agent returns the addresses of the node's agent.
func (n Node) Agent() Witness {
	return Witness{Name: n.Name, Gossip: n.Gossip, API: n.API, NATS: n.NATS, Listen: n.Listen}
}

// WitnessNames returns the witnesses' names, sorted.
func (c *Config) WitnessNames() []string {
	names := make([]string, 0, len(c.Witnesses))
	for _, w := range c.Witnesses {
		names = append(names, w.Name)
	}
	slices.Sort(names)
	return names
}

// EmbeddedNATS reports whether the agents run NATS themselves.
func (c *Config) EmbeddedNATS() bool { return c.NATS.URL == "" }

// NATSURLs returns the URLs at which clients reach NATS: those of the external one,
// or of the embedded servers of all members but the named ones.
func (c *Config) NATSURLs(but ...string) []string {
	if !c.EmbeddedNATS() {
		return strings.Split(c.NATS.URL, ",")
	}
	var urls []string
	scheme := "nats://"
	if c.NATS.TLS.CertFile != "" {
		scheme = "tls://"
	}
	add := func(name string, n NodeNATS) {
		if n.Client != "" && !slices.Contains(but, name) {
			urls = append(urls, scheme+n.Client)
		}
	}
	for _, n := range c.Nodes {
		add(n.Name, n.NATS)
	}
	for _, w := range c.Witnesses {
		add(w.Name, w.NATS)
	}
	return urls
}
