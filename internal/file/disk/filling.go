package disk

// Space describes a file system, in bytes.
type Space struct{ Free, Total int64 }

// Filling reports whether a disk with pg_wal is in danger, whatever fills it. It is if slots retain more WAL than there is room left, or if
// the room would not last for three checkpoints. A disk that is small for its max_wal_size is in danger from three quarters on.
func (s Space) Filling(retained, maxWAL int64) bool {
	return s.Free < max(retained, min(3*maxWAL, s.Total/4))
}
