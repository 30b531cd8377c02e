// Package engine is how planner, executor and keeper read and change a mesh, whichever replication engine it uses. It reads the
// state of nodes, disables the subscriptions to lost ones (fencing), stores Healer's records on the servers (marks; see package
// mark), manages slots and waits for replication. Everything specific to one engine is behind the Dialect interface, which
// postgres/native, postgres/pglogical and postgres/spock implement.
//
// It guarantees:
//   - Observe never fails. Whatever cannot be read is reported as such, and never replaced by a default. A missing
//     privilege becomes a finding with the SQL that fixes it, and the finding is blocking if a zero value could otherwise
//     be mistaken for a fact.
//   - A subscription's provider is never guessed. Nor is it found by connecting with the subscription's connection string,
//     which may resolve differently on another host; see package links.
//   - Every call is idempotent: it first checks what is already done, and a mark is created in the same transaction as the
//     change that it records.
//   - It changes only subscriptions that it has marked, and slots with Healer's names.
//
// A new engine needs a Dialect, an entry in internal/setup/engines, a name in config and a column in docs/reference/engines.md, and must
// pass the suite in postgres/enginetest on a mesh of real servers. Its Dialect must ensure that
//   - a subscription's Origin is the replication origin under which its apply worker commits;
//   - a subscription that is disabled in a transaction stays disabled after the commit, whatever happens to its worker;
//   - a worker counts as idle only if it has applied everything that it has received.
//
// This package must never import rescue, keeper, planner or executor, which own the interfaces that it implements.
package engine
