package apply

import (
	"slices"

	"healer/topology"
)

// Report is what a replay did.
type Report struct {
	// From and To are the target's progress before and after.
	From topology.LSN `json:"from"`
	To   topology.LSN `json:"to"`
	// Transactions counts the transactions in the gap that change the target's tables. Applied counts those that
	// this attempt has applied.
	Transactions int64 `json:"transactions"`
	Applied      int64 `json:"applied"`
	// Earlier counts the transactions that the target already had before this attempt.
	Earlier int64 `json:"earlier,omitempty"`
	// Keys says where the touched keys are: "memory", or "disk" if there were too many.
	Keys string `json:"keys"`
	// Rows counts the row changes applied by this attempt, including those that had a conflict.
	Rows int64 `json:"rows"`
	// Bytes is the size of these row changes, as pgoutput messages.
	Bytes int64 `json:"bytes"`
	// Tables lists the tables that this attempt has changed, sorted by name.
	Tables []TableReport `json:"tables,omitempty"`
	// Conflicts lists the conflicts in the transactions that this attempt has applied, and the conflict that
	// stopped the replay, if any.
	Conflicts topology.ConflictLog `json:"conflicts"`
}

// Anew resets the counters that every pass over the gap recounts from the start.
func (r *Report) Anew() {
	r.Transactions, r.Earlier = 0, 0
	for i := range r.Tables {
		r.Tables[i].LeftOut = 0
	}
}

// TableReport counts what a replay did to one table.
type TableReport struct {
	Table   string `json:"table"`
	Inserts int64  `json:"inserts"`
	Updates int64  `json:"updates"`
	Deletes int64  `json:"deletes"`
	// Truncates counts the TRUNCATEs, each of which deletes only rows that are not newer.
	Truncates int64 `json:"truncates,omitempty"`
	// LeftOut counts the changes that were skipped because the target does not replicate the table from the origin, or because
	// it was dropped on both source and target. They are not included in Rows.
	LeftOut int64 `json:"left_out,omitempty"`
	// Conflicts counts by kind; kinds that did not occur are left out. Whether a row was missing or newer is determined by the
	// target's state at the end of the batch with the conflict.
	Conflicts map[topology.ConflictKind]int64 `json:"conflicts,omitempty"`
}

// Table returns the entry of a table, kept sorted by name.
func (r *Report) Table(name string) *TableReport {
	i, ok := slices.BinarySearchFunc(r.Tables, name, func(t TableReport, n string) int {
		switch {
		case t.Table < n:
			return -1
		case t.Table > n:
			return 1
		}
		return 0
	})
	if !ok {
		r.Tables = slices.Insert(r.Tables, i, TableReport{Table: name})
	}
	return &r.Tables[i]
}

func (t *TableReport) conflict(kind topology.ConflictKind, n int64) {
	if t.Conflicts == nil {
		t.Conflicts = map[topology.ConflictKind]int64{}
	}
	t.Conflicts[kind] += n
}
