package db

// IsRecoverySlot is the condition that a row of pg_replication_slots is named by topology.RecoverySlotName or SeedSlotName,
// for whichever database and nodes.
const IsRecoverySlot = `slot_name LIKE 'spock\_%\_recovery\_%'`
