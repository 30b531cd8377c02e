package repairs

import (
	"time"

	"healer/control"
	"healer/internal/codes"
	"healer/internal/data/repair/repairs/permit"
	"healer/topology"
)

const (
	// unsaved is the hold on a DROP whose rows cannot be saved. notSaved is part of its reason.
	unsaved  permit.Hold = "unsaved"
	notSaved string      = "cannot be saved"
	// unsavedLimit is how long that hold lasts unless it is raised again. It expires because an operator may run the DROP by hand.
	unsavedLimit = 15 * time.Minute
)

// Room returns how many bytes are available for saving the rows that one node drops. The free space is divided equally,
// because all nodes but one have to save their rows.
func (r *Repair) Room() (int64, error) {
	room, err := r.room()
	return room / int64(max(1, len(r.purpose.Among)-1)), err
}

// AdmitUnsaved returns nil if an operator has approved dropping the object without saving its rows.
func (r *Repair) AdmitUnsaved(what, why string) error {
	if !r.Automatic() {
		return codes.New(permit.CodeHeld).Remedy("if you do not need the rows, drop it by hand").
			Errorf("a migration has dropped %s on another node, but Healer does not drop it here, "+
				"because its rows %s first: %s", what, notSaved, why)
	}
	g, of := r.gate, scope{table: topology.TableName{Name: what}} // each column of a table needs its own approval
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.has(control.RepairApproval, of.subject(unsaved)) {
		return g.hold(of, unsaved, codes.New(permit.CodeHeld).Errorf("the rows of %s %s (%s), so the DROP that a "+
			"migration ran on one node needs your approval before it runs on the others", what, notSaved, why))
	}
	return nil
}
