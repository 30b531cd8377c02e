// Package relay has the steps of one round of a relay. A relay keeps a link going whose subscriber cannot replicate from its
// provider: Healer replays the provider's transactions from the WAL of a third node, as a recovery does. The third node is the
// source, and the subscriber is the target. Each round is one plan, which replays what the source has received so far.
package relay
