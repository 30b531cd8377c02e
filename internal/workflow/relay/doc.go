// Package relay has the steps of one round of a relay: links whose subscriber cannot read from its provider get their
// transactions from the WAL of a third node.
package relay
