package apply

import (
	"slices"

	"healer/topology"
)

// Report is what a replay did.
type Report struct {
	// From and To are T's progress before and after.
	From topology.LSN `json:"from"`
	To   topology.LSN `json:"to"`
	// Transactions counts the transactions of the gap in the stream that change T's
	// tables; Applied counts those applied by this attempt, not by an earlier one.
	Transactions int64 `json:"transactions"`
	Applied      int64 `json:"applied"`
	// Earlier counts those that T had before this attempt.
	Earlier int64 `json:"earlier,omitempty"`
	// Keys says where the touched keys are: "memory", or "disk" if there were too many.
	Keys string `json:"keys"`
	// Rows counts the row changes applied now, conflicts among them.
	Rows int64 `json:"rows"`
	// Bytes is the size of the row changes applied now, as pgoutput messages.
	Bytes int64 `json:"bytes"`
	// Tables has the tables with changes applied now, sorted by name.
	Tables []TableReport `json:"tables,omitempty"`
	// Conflicts are those of the transactions applied now, and the one that
	// stopped the replay if one did.
	Conflicts topology.ConflictLog `json:"conflicts"`
}

// Anew resets what each pass over the gap counts for itself.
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
	// LeftOut counts changes of the gap that T does not replicate from F, or whose table
	// was dropped on both S and T. They are not among Rows.
	LeftOut int64 `json:"left_out,omitempty"`
	// Conflicts counts by kind; kinds that did not occur are left out. Whether a row was
	// missing or newer is determined by T's state at the end of the batch with the
	// conflict.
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
