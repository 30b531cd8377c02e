// Package links finds the node that each subscription reads from, by the catalogs at both
// ends of a link. It is pure: it connects to nothing.
//
// A connection string is valid on the subscriber's host: only there is it known where
// localhost, a socket, a tunnel or a name leads. So no agent connects to it. The
// evidence, in order of weight:
//   - the session: the subscription's worker and a walsender report each other;
//   - an earlier proof, as long as the provider is still the same server;
//   - the connection string, if it can mean only one configured node and nothing that was
//     read contradicts it;
//   - where that string is hidden, the slot, if only one node has it.
//
// What is not known stays unknown. It must never conclude by elimination: a subscription
// may read from a server outside the cluster.
package links
