package repairs

import "healer/internal/data/repair/repairs/permit"

// ResolvesDuplicates implements rowsync.Permit. Plans resolve duplicates by their own rules, and healer verify has a flag for the policy.
// An agent's repair deletes one row in favour of another only if the configuration file leaves duplicates to Healer.
func (r *Repair) ResolvesDuplicates() bool {
	return r != nil && (r.purpose.Work == permit.Verify || r.purpose.Work == permit.Drift && r.Defers())
}
