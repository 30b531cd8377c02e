package config

import "time"

// Profile names a set of defaults. A key that the file sets always wins over it.
type Profile string

// HandsOff turns on everything by which agents keep a mesh right without an operator.
const HandsOff Profile = "hands_off"

// useProfile gives the keys that the file does not set the defaults of its profile. It runs when the
// whole file is read, so the order of the keys does not matter.
func (r *reader) useProfile(c *Config) {
	if c.Profile != HandsOff {
		return
	}
	orDefault(r, "verification.mode", &c.Verification.Mode, VerifyContinuously)
	orDefault(r, "verification.repair", &c.Verification.Repair, RepairRows)
	orDefault(r, "conflicts.duplicates", &c.Duplicates, MergeDuplicates)
	orDefault(r, "links.heal", &c.Links.Heal, HealLinks)
	orDefault(r, "schema.heal", &c.Schema.Heal, HealSchema)
	orDefault(r, "recovery.ddl", &c.Recovery.DDL, ReplayDDL)
	orDefault(r, "recovery.readmit", &c.Recovery.Readmit, ReadmitByAgents)
	orDefault(r, "recovery.rebuild", &c.Recovery.Rebuild, ReadmitByAgents)
	orDefault(r, "slots.release_after", &c.Slots.ReleaseAfter, 0) // a disk does not wait
	orDefault(r, "slots.release_mesh_slots", &c.Slots.ReleaseMeshSlots, true)
	orDefault(r, "keeper.interval", &c.Keeper.Interval, time.Second) // which pays for a part of the comparison
}

// WatchesDisk reports whether the room on a server's disk limits the WAL that it keeps for a lost node.
func (c *Config) WatchesDisk() bool { return c.Profile == HandsOff && c.Slots.MaxBytes == 0 }

func orDefault[T any](r *reader, key string, dst *T, v T) {
	if !r.sets[key] {
		*dst = v
	}
}
