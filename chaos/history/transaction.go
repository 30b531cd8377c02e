package history

import (
	"fmt"
	"time"
)

// Outcome is how a transaction ended for its client.
type Outcome string

// The outcomes.
const (
	// Committed: the server has acknowledged the commit.
	Committed Outcome = "committed"
	// Failed: the transaction has certainly changed nothing.
	Failed Outcome = "failed"
	// Unknown: the client does not know, for example because the connection broke at
	// COMMIT. Both are possible.
	Unknown Outcome = "unknown"
)

// Transaction is one transaction as its client saw it.
type Transaction struct {
	// ID is unique in the run; see TransactionID.
	ID string `json:"id"`
	// Node is where the client wrote, and so the transaction's origin.
	Node   string `json:"node"`
	Client int    `json:"client"`
	// Sequence is the number of the client's transaction, from 1 on; failed ones count
	// too.
	Sequence int64 `json:"sequence"`
	// Found is the last of these numbers that the server had when the client connected.
	Found int64 `json:"found,omitempty"`
	// Began is before the first statement was sent, Ended after the last answer.
	Began time.Duration `json:"began"`
	Ended time.Duration `json:"ended"`

	Outcome Outcome `json:"outcome"`
	// Error is the error that the client got if it did not commit.
	Error string `json:"error,omitempty"`
	// Kind is the workload's name for the kind of transaction.
	Kind string `json:"kind"`
	// Entries is how many rows it wrote into the journal; 0 for one that only reads.
	Entries    int         `json:"entries,omitempty"`
	Operations []Operation `json:"operations,omitempty"`
}

// TransactionID returns the id of a client's transaction.
func TransactionID(node string, client int, sequence int64) string {
	return fmt.Sprintf("%s/%d/%d", node, client, sequence)
}

// ClientID returns an id for a client that is unique among all nodes.
func ClientID(node string, client int) string { return fmt.Sprintf("%s/%d", node, client) }

// OperationKind is what an operation does.
type OperationKind string

// The kinds of operations.
const (
	Insert   OperationKind = "insert"
	Update   OperationKind = "update"
	Delete   OperationKind = "delete"
	Truncate OperationKind = "truncate"
	// Read found Value under Key.
	Read OperationKind = "read"
)

// Operation is one change or read in a transaction. Changes of rows that do not exist are
// left out.
type Operation struct {
	Kind  OperationKind `json:"kind"`
	Table string        `json:"table"`
	Key   string        `json:"key,omitempty"`
	Value string        `json:"value,omitempty"`
	// Family is the serial number of the row's parent, or its own if it is a parent.
	Family string `json:"family,omitempty"`
	// Count is the number of rows; 0 means one.
	Count int `json:"count,omitempty"`
	// Wide: it wrote the row's large value too, which other changes leave as it is.
	Wide bool `json:"wide,omitempty"`
	// Collides is the lost node whose write this one replaced on purpose, although not
	// all survivors had received it.
	Collides string `json:"collides,omitempty"`
}
