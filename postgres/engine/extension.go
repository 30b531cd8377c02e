package engine

import "strings"

// This file has what pglogical and Spock share. Spock is derived from pglogical.

// connecting is the pseudo wait event of a worker that has not reported any activity yet.
const connecting = "connecting"

// WaitOfExtension is an SQL expression for the wait event of the pg_stat_activity row with alias a, as
// RestOfExtension expects it.
const WaitOfExtension = `CASE WHEN a.state IS NULL THEN '` + connecting + `' ELSE coalesce(a.wait_event, '') END`

// RestOfExtension maps an apply worker's wait event to its state. The main loop processes everything that has arrived
// before it waits in the event "Extension". libpq reports no wait event while it connects, so a worker that has not
// reported any activity counts as connecting.
func RestOfExtension(event string) Rest {
	switch event {
	case "Extension":
		return Listening
	case connecting:
		return Connecting
	}
	return Working
}

// AuthorBySlot finds the subscription for the name of a replication origin. That name is the slot's name, followed by eight
// hexadecimal digits if it is used for a table's initial copy.
func AuthorBySlot(origin string, subs []Subscription) (uint32, bool) {
	for _, s := range subs {
		rest, ok := strings.CutPrefix(origin, s.Origin)
		if ok && (rest == "" || (len(rest) == 9 && rest[0] == '_')) {
			return s.ID, true
		}
	}
	return 0, false
}
