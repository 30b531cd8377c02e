package repairs

import (
	"fmt"
	"time"

	"healer/control"
	"healer/internal/data/repair/repairs/permit"
	"healer/topology"
)

const (
	// unsaved is the hold of a drop whose rows cannot be saved, and notSaved begins its reason.
	unsaved  permit.Hold = "unsaved"
	notSaved string      = "cannot be saved: "
	// unsavedLimit is how long that hold lasts unless it is met again: somebody may make the drop by hand.
	unsavedLimit = 15 * time.Minute
)

// Room is how many bytes the rows may take that one node drops. All nodes but one save them, and each gets the same answer.
func (r *Repair) Room() (int64, error) {
	room, err := r.room()
	return room / int64(max(1, len(r.purpose.Among)-1)), err
}

// AdmitUnsaved returns nil if an operator has approved that something is dropped without its rows being saved.
func (r *Repair) AdmitUnsaved(what, why string) error {
	if !r.Automatic() {
		return &topology.Fault{Code: permit.CodeHeld, Hint: "drop it by hand", Err: fmt.Errorf("%s%s is not dropped: %s", notSaved, what, why)}
	}
	g, of := r.gate, scope{table: topology.TableName{Name: what}} // another column of the table is another matter
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.has(control.RepairApproval, of.subject(unsaved)) {
		return g.hold(of, unsaved, &topology.Fault{Code: permit.CodeHeld, Err: fmt.Errorf("%sthe drop of %s waits for approval: %s", notSaved, what, why)})
	}
	return nil
}
