package repairs

import "healer/internal/data/repair/repairs/permit"

// Duels implements rowsync.Permit. Plans settle duplicates by rules of their own, and a command has a flag for the policy. An
// agent's repair deletes a row for another one only where the cluster file leaves duplicates to Healer.
func (r *Repair) Duels() bool {
	return r != nil && (r.purpose.Work == permit.Verify || r.purpose.Work == permit.Drift && r.Defers())
}
