// Package wait implements how plans wait for replication to catch up. While it waits, it polls for failing apply workers and
// restarts stopped links where it can:
//   - It removes blocking rows that the plan itself may have introduced, if the plan allows that (Options.Unblock).
//   - It resolves duplicates by the rules of package linkheal. A duplicate that needs an operator's choice ends
//     the wait at once.
//   - It enables subscriptions that PostgreSQL disabled after such an error.
package wait
