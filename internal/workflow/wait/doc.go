// Package wait is how every plan waits for replication. A wait gets a stopped link going again where it can:
//
//   - It removes rows that the plan itself may have put in the way, if the plan says among which nodes.
//   - It resolves duplicates by the rules of package link. One that needs a person's choice ends the wait at once.
//   - It enables subscriptions that PostgreSQL has disabled at such an error.
package wait
