package roaming

import (
	"fmt"
	"slices"

	"healer/chaos/internal/ledger"
)

// History is all that is known of a run, by client.
type History map[string]Story

// Story is what one client did, and what became of it.
type Story struct {
	Client int     `json:"client"`
	Table  string  `json:"table"`
	Writes []Write `json:"writes"`
	// Ends has what each node had of the client at the end.
	Ends map[string]State `json:"ends"`
}

// State is what a node has of one client.
type State struct {
	Rows []Row `json:"rows"`
	// Ledger has the numbers of its writes. Each transaction enters its own.
	Ledger []int `json:"ledger"`
}

func (s State) has(w Write) bool { return slices.Contains(s.Ledger, w.Number) }

// Row is a version of a row, made by the write with that number.
type Row struct {
	ID int `json:"id"`
	// Value has a fraction if a conversion has missed it.
	Value  float64 `json:"value"`
	Number int     `json:"number"`
}

func (r Row) String() string { return fmt.Sprintf("(row %d = %v, by #%d)", r.ID, r.Value, r.Number) }

// The values of Write.Command.
const (
	insertRows = "INSERT"
	updateRows = "UPDATE"
	deleteRows = "DELETE"
)

// Write is a transaction as its client saw it.
type Write struct {
	// Number counts the client's transactions from 1.
	Number int `json:"number"`
	ledger.Attempt
	// Moved: a tenant has come to this node because its own had failed.
	Moved bool `json:"moved,omitempty"`
	// Changes are those that releases had made to the table on that node.
	Changes []string `json:"changes,omitempty"`

	// Command is applied to the rows with these IDs. Amounts has the value that each gets, or that is added to it.
	Command string `json:"command"`
	IDs     []int  `json:"ids"`
	Amounts []int  `json:"amounts"`
	// Left has all rows of the client, as it read them before COMMIT.
	Left []Row `json:"left"`
}

func writeOn(node string) Write { return Write{Attempt: ledger.Attempt{Node: node}} }

func (w Write) String() string {
	text := fmt.Sprintf("#%d on %s, %.3fs to %.3fs: %s rows %v by %v left %v: %s",
		w.Number, w.Node, w.Began.Seconds(), w.Ended.Seconds(), w.Command, w.IDs, w.Amounts, w.Left, w.Outcome)
	if w.Moved {
		text += ", after its node had failed"
	}
	if w.Error != "" {
		text += " (" + w.Error + ")"
	}
	return text
}

// Counts are the figures of a run.
type Counts struct {
	Transactions, Acknowledged int
	// Handovers are the acknowledged writes that followed one on another node, Moves those with Write.Moved.
	Handovers, Moves int
}

// Count returns the figures of the run.
func (h History) Count() (c Counts) {
	for _, s := range h {
		c.Transactions += len(s.Writes)
		previous := ""
		for _, w := range s.Writes {
			if !w.Committed() {
				continue
			}
			c.Acknowledged++
			if previous != "" && previous != w.Node {
				c.Handovers++
			}
			if w.Moved {
				c.Moves++
			}
			previous = w.Node
		}
	}
	return c
}
