// Package gossipkey tells a wrong gossip key from a closed port, for the status and for doctor.
package gossipkey

import (
	"slices"
	"time"
)

// Remedy is what operators are told.
const Remedy = "install the same gossip.keys file on all hosts"

// Differs reports whether gossip that was refused for that reason, so long ago, shows that the keys differ now.
func Differs(reason string, age time.Duration) bool {
	return slices.Contains([]string{"wrong_key", "not_encrypted", "encrypted"}, reason) && age < 2*time.Minute
}
