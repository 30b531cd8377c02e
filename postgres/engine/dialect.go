package engine

import (
	"healer/internal/codes"
	"healer/topology"
)

// Dialect has what is specific to one replication engine: the SQL that reads its
// catalogs, and its operations. Everything else is in Engine.
type Dialect interface {
	// Name is the engine's name in the configuration file. Extension is the name of its PostgreSQL extension, or empty
	// for native replication.
	Name() string
	Extension() string
	// Oldest returns the lowest server_version_num on which the engine can form a mesh, and the reason for that limit.
	Oldest() (version int, why string)

	// Subscriptions returns an SQL expression for a JSON array of objects with the fields of Subscription.
	Subscriptions(g Grants) string
	// Find is a query for the name of the subscription whose id is parameter 1, and
	// whether it is enabled.
	Find() string
	// Tables is a query for the tables that a subscription receives: schema, name and
	// ready, which is false until a table's initial copy is finished. id is an expression
	// for the subscription's id.
	Tables(id string) string
	// Sends returns a query for the tables that a provider sends to subscribers of the sets in $1, an array of names. The
	// result is a JSON array like that of PublishedSQL.
	Sends() string
	// Decodable reports whether the sets are publications, which pgoutput can read.
	Decodable() bool
	// Queue is the table through which a provider sends messages other than row changes, such as DDL; zero if there is none.
	// Command returns what a row of that table asks the subscribers of the given sets to do.
	Queue() topology.TableName
	Command(row map[string]string, sets []string) Command
	// Conflicts is an expression for how the node's apply workers resolve two writes of
	// one row, as a value of recovery.conflicts; empty if the engine resolves none.
	Conflicts() string
	// Author returns the id of the subscription whose apply worker or initial copy writes rows under the given replication
	// origin; false if there is none.
	Author(origin string, subs []Subscription) (uint32, bool)
	// Primed reports whether a subscription's progress starts at the position of its slot instead of zero. If so, subscribers
	// may have different progress even though the provider has written nothing since.
	Primed() bool
	// Prepared returns a query for the transactions that subscription $1 has prepared but not finished, as a JSON array of the
	// provider's transaction ids. It is empty if the engine never prepares transactions.
	Prepared() string

	// Rests maps an apply worker's wait event to its state.
	Rests(event string) Rest
	// EndConnecting returns a query that terminates the workers of the disabled subscription with id $1, if they are waiting
	// for a connection or for the rest of a transaction that does not arrive. The query returns their number as JSON.
	EndConnecting() string

	// Disable and Enable are statements that can run in a transaction.
	Disable(name string) string
	Enable(name string) string
	// Drop is one or several statements that remove a subscription in a transaction,
	// whether or not its provider is available.
	Drop(name string) string
	// Create returns statements for a subscription that is disabled, has no slot yet and
	// copies nothing, or an error that says why that is impossible.
	Create(l Link) (string, error)

	// Findings returns the prerequisites that the subscription does not meet. known is set if its provider
	// is a node of the mesh.
	Findings(s Subscription, known bool) []topology.Finding
}

// Command is the action that a row of the engine's queue table asks for.
type Command struct {
	// SQL performs the action on the laggard. It is idempotent and has no other effect. It is empty if there is nothing to do,
	// because the result is already in the WAL or the message is for other subscribers.
	SQL string
	// Stop describes an action that a recovery cannot perform. By says how to perform it by hand, and Paste has the
	// SQL, if SQL is enough.
	Stop, By, Paste string
	// Defines is set if Paste only changes a definition and cannot lose data. It may then be run automatically, if the
	// configuration allows that.
	Defines bool
	// Script is set for DDL. It does what the apply worker does, if Role runs it inside a function, in a transaction
	// under the provider's replication origin. Queues is set if it also adds the message to the node's queue.
	Script, Role string
	Queues       bool
}

// Rest is the state of an apply worker.
type Rest int

// The states.
const (
	// Working: the worker is applying changes or waiting for a lock, or its state is unknown.
	Working Rest = iota
	// Listening: it has processed everything that has arrived. Worker.Open says whether it is in the middle of a transaction.
	Listening
	// Connecting: it has not received anything yet.
	Connecting
)

// CodeUnsupported is the code of Unsupported.
const CodeUnsupported = "engine_unsupported"

// Unsupported returns the error for an operation that an engine does not support.
func Unsupported(engine, what, remedy string) error {
	return codes.New(CodeUnsupported).Remedy(remedy).Errorf("%s cannot %s", engine, what)
}

// choose determines from a node's catalogs which engine it runs. A native subscription takes precedence, because an extension
// may be installed for other reasons.
func (e *Engine) choose(b base) Dialect {
	if len(e.dialects) == 1 || b.Subscribes {
		return e.dialects[0]
	}
	for _, d := range e.dialects {
		if d.Extension() != "" && b.has(d.Extension()) {
			return d
		}
	}
	return e.dialects[0]
}
