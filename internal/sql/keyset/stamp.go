package keyset

import (
	"math"
	"time"
)

// Stamp identifies a write to a row by its commit timestamp and its origin (Author), the node that first committed it.
type Stamp struct {
	// At is in microseconds since 2000-01-01 UTC, or Unknown, which sorts before every known time.
	At     int64
	Author string
}

// After reports whether s wins against o under the policy last_update_wins.
func (s Stamp) After(o Stamp) bool {
	if s.At != o.At {
		return s.At > o.At
	}
	return s.Author > o.Author
}

// Unknown is the time of a row whose commit timestamp the server no longer has. It is
// before all known ones.
const Unknown = math.MinInt64

// Time is the commit timestamp, zero when it is not known.
func (s Stamp) Time() time.Time {
	if s.At == Unknown {
		return time.Time{}
	}
	return Time(s.At)
}

// epoch is the zero of PostgreSQL's timestamps, 2000-01-01, in microseconds.
const epoch = 946_684_800_000_000

// Time converts microseconds since 2000-01-01 to a time.
func Time(micros int64) time.Time { return time.UnixMicro(epoch + micros).UTC() }

// Micros converts a time to microseconds since 2000-01-01.
func Micros(t time.Time) int64 { return t.UnixMicro() - epoch }

// MicrosOrUnknown is like Micros, but returns Unknown for the zero time.
func MicrosOrUnknown(t time.Time) int64 {
	if t.IsZero() {
		return Unknown
	}
	return Micros(t)
}
