package role

import (
	"time"

	"healer/internal/primary"
	"healer/internal/rules/term"
	"healer/topology"
)

// Kind is what an Action does. Its text completes "cannot ..." in messages.
type Kind string

// Actions of these kinds take time, and each must get a Result. All can be repeated.
const (
	// Observe reads the mesh. The observation arrives as Input.World.
	Observe Kind = "query the nodes"
	// RecordTerm stores Term on Node.
	RecordTerm Kind = "record the new primary on a server"
	// SetReadOnly succeeds once new sessions on Node are read-only, and says whether it WasWritable.
	SetReadOnly Kind = "make the server read-only"
	// SetWritable succeeds once new sessions on the own server can write. It changes nothing unless the election's Win holds.
	SetWritable Kind = "make the server writable"
	// ResetReadOnly removes Healer's read-only setting from the own server, if it has one.
	ResetReadOnly Kind = "reset default_transaction_read_only"
	// Reload succeeds if the own server applies its configuration files.
	Reload Kind = "reload the server's configuration"
	// Connect opens a session on the own server, and returns Why a client could not, or could not write in it.
	Connect Kind = "open a new session"
	// TestDisk returns Why the own server cannot write to a tablespace. It tests nothing if the server still has that number of
	// Rollbacks.
	TestDisk Kind = "test the tablespaces"
	// EndSessions ends the sessions of clients on Node.
	EndSessions Kind = "terminate the client sessions"
	// EndBlockers ends the sessions on Node whose locks keep it from applying changes.
	EndBlockers Kind = "terminate the sessions that block a takeover"
	// ReadSessions returns the Sessions of the own server, with the writers that began Before that time on its clock.
	ReadSessions Kind = "list the client sessions"
	// EndMigrations ends the sessions on the own server whose schema change waits for confirmation.
	EndMigrations Kind = "terminate the sessions of unconfirmed migrations"
	// Fence disables the subscriptions in Links, once they have applied what they have received. Outside a
	// takeover, Node is their provider.
	Fence Kind = "disable the subscriptions to a lost node"
	// AwaitApplied waits until the Subscribers have applied what Nodes had committed when the wait began.
	AwaitApplied Kind = "wait for replication"
	// AwaitSchema waits until the schema changes of Nodes have reached the other nodes. A successor also takes the latest roles.
	AwaitSchema Kind = "wait for a schema change"
	// FollowSequences reads the sequences of the primary, Node.
	FollowSequences Kind = "read the sequence values of the primary"
	// TakeSequences advances the own sequences past those of the live predecessors in Nodes, and of the Lost ones.
	TakeSequences Kind = "advance the sequences"
	// Mark creates Marks and holds Links. It fails while one of Nodes is rejoining, because that rejoin may
	// have looked for marks already. It returns the Nodes on which a mark is missing.
	Mark Kind = "record the last transaction of a lost node or an old primary"
	// Unmark removes Marks, and then releases the held Links.
	Unmark Kind = "remove the records of an earlier change of primary"
	// SetStandbyNames sets the own server's synchronous_standby_names to Text. Nodes are the names that it lists now, and that
	// are no subscriptions of the mesh.
	SetStandbyNames Kind = "set synchronous_standby_names"
	// ResetStandbyNames removes that setting if Healer has made it.
	ResetStandbyNames Kind = "reset synchronous_standby_names"
	// SetFlushing gives the subscriptions in Links the synchronous_commit that they have there.
	SetFlushing Kind = "set synchronous_commit of a subscription"
	// Receive stores and confirms what the provider of the own subscription in Links commits, until it is cancelled or fails.
	Receive Kind = "store another node's commits"
	// ApplyStored applies the stores of the own, fenced subscription in Links, and removes their marks.
	ApplyStored Kind = "apply the commits that it has stored on disk"
	// RetireStores removes the marks of the stores in Links. For a store of the own node's commits, it first makes sure that its
	// receiver is gone, and waits until the subscription has confirmed all that was committed until then.
	RetireStores Kind = "remove the server's record of commits stored on disk"
	// RemoveStores deletes the agent's stores that have no mark.
	RemoveStores Kind = "remove old files of stored commits"
	// FreeSenders ends the wait of a commit on the own server that holds a lock which the walsenders need.
	FreeSenders Kind = "terminate a waiting commit that blocks replication"
	// FreeWorkers ends the waits of commits on the own server that are in a deadlock with those on one of Nodes.
	FreeWorkers Kind = "terminate a waiting commit that blocks an apply worker"
	// ForgetOvertaken removes those marks of the own subscriptions in Links.
	ForgetOvertaken Kind = "remove the server's record of changes that were applied out of order"
	// SaveCaughtUp stores that Server has caught up, for Saved.
	SaveCaughtUp Kind = "save whether the node has caught up"
)

// Actions of these kinds take effect before the next Step, and have no Result.
const (
	// Serve (with Term), Withdraw (with Text) and ForgetPredecessors are the election's methods, for Win. So is Yield, to Node.
	Serve              Kind = "serve"
	Withdraw           Kind = "withdraw"
	Yield              Kind = "yield"
	ForgetPredecessors Kind = "forget the previous primaries"
	// Announce says that the primary of Term has begun to serve, in place of Node.
	Announce Kind = "announce"
	// Cancel ends the action with that ID early. It still gets a Result.
	Cancel Kind = "cancel"
)

// Action is something that the agent has to do. Each Kind says which fields it uses.
type Action struct {
	Kind Kind
	ID   uint64
	// Limit is the action's timeout; 0 if it has none.
	Limit time.Duration

	Node                     string
	Nodes, Lost, Subscribers []string
	Links                    []primary.Link
	Marks                    []primary.Mark
	Term                     term.Record
	Win                      uint64
	Text                     string
	Server                   topology.Identity
	Before                   time.Time
	Rollbacks                int64
	Forced                   bool
}

// Result is how the Action with that ID has ended. An action that has failed may still have had its effect.
type Result struct {
	ID uint64
	// Err has the class topology.Permanent if only an operator can remove its cause.
	Err error

	Nodes       []string
	WasWritable bool
	// Crowded is set if the reason in Why is that all connections are in use.
	Why       string
	Crowded   bool
	Rollbacks int64
	Sessions  Sessions
}

// Sessions is what a server's clients are doing, as in access.Sessions.
type Sessions struct {
	Now      time.Time
	Writers  []int
	Prepared []string
	Busy     bool
}
