// Package engine does for planner, executor and keeper what they need from a mesh,
// whatever its replication engine: it reads the state of nodes, fences them off, makes
// marks, manages slots and waits. The differences between the engines are in their
// Dialects; postgres/native, postgres/pglogical and postgres/spock have one each.
//
// It promises:
//   - Observe never fails: what could not be read is reported as such, and never replaced
//     by a default. A missing grant becomes a finding with the SQL that fixes it, and
//     blocks where a zero would otherwise be taken for a fact.
//   - Which node a subscription reads from is never guessed. Nor is it looked up with the
//     connection string, which leads elsewhere on another host; see package links.
//   - Every call can be repeated: it first checks what is done already, and a mark is
//     created in one transaction with what it marks.
//   - It changes only subscriptions that it has marked, and slots with its own names.
//
// A new engine needs a Dialect, its place in internal/setup/engines, its name in config, a column
// in docs/engines.md, and to pass the suite of postgres/enginetest on a mesh of real
// servers. Its Dialect must ensure that
//   - the name of a subscription's origin is the one under which the apply worker commits;
//   - a subscription that is disabled in a transaction stays disabled when that commits,
//     whatever happens to its worker;
//   - a worker only counts as idle if it has applied all that it has received.
//
// It must never import rescue, keeper, planner or executor: they own the interfaces that
// it implements.
package engine
