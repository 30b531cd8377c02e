package codes

import (
	"slices"
	"time"
)

// KeysDiffer reports whether gossip that was refused with that code, so long ago, shows that the keys differ now.
func KeysDiffer(code string, age time.Duration) bool {
	return slices.Contains([]string{"wrong_key", "not_encrypted", "encrypted"}, code) && age < 2*time.Minute
}
