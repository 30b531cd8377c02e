package term

import (
	"fmt"
	"hash/crc32"
	"strings"
)

// Store is the mark which says that a node's agent may have confirmed commits of Provider that the node has not applied. It is made
// before the first confirmation, and each connection to the provider has one of its own.
type Store struct {
	Provider string
	// Subscription is the OID of the node's subscription to the provider, and Sender the process id of the provider's walsender.
	Subscription, Sender uint32
	// ID names the store's directory.
	ID string
}

const storeMarks = "healer:store:"

// Name returns the mark's name in a database.
func (s Store) Name(database string) string {
	return fmt.Sprintf("%s%s:%d:%s:%d:%s", storeMarks, database, s.Subscription, s.Provider, s.Sender, s.ID)
}

// ParseStore decodes the name of a database's Store mark.
func ParseStore(database, name string) (s Store, ok bool) {
	rest, ok := strings.CutPrefix(name, storeMarks+database+":")
	if !ok {
		return s, false
	}
	_, err := fmt.Sscan(strings.ReplaceAll(rest, ":", " "), &s.Subscription, &s.Provider, &s.Sender, &s.ID)
	return s, err == nil && s.Name(database) == name
}

// ApplyingSession is the application_name, before the subscription's OID, of the session by which an agent says that it is applying
// a store.
const ApplyingSession = "healer applies the store of "

// ReceiverPrefix begins each ReceiverName.
const ReceiverPrefix = "healer_receiver_"

// ReceiverName is the application_name, and the temporary slot, with which a node's agent receives the primary's commits. The slot
// keeps a second connection of that name from confirming too.
func ReceiverName(node string) string {
	if strings.Contains(node, "-") { // a slot's name cannot
		return fmt.Sprintf("%s%s_%08x", ReceiverPrefix, strings.ReplaceAll(node, "-", "_"), crc32.ChecksumIEEE([]byte(node)))
	}
	return ReceiverPrefix + node
}
