// Package election decides which node is the primary: the one that clients use for tables that need a single writer. It is pure:
// callers pass in the time, transport the ballots and save the Memory.
//
// It guarantees that no two members hold the role at the same moment, even if messages are lost, delayed, repeated or reordered,
// and even if members are paused or restarted, with or without their saved Memory.
//
// A member promises its vote to one candidate at a time, for a lease that starts when it receives the candidate's claim. The
// candidate holds the role while it has the votes of a majority. It counts each vote from the earlier moment when it sent the
// claim, and only for four fifths of the lease. So the only assumption about time is that no member's monotonic clock runs 25%
// faster than another's. Wall clocks may differ freely.
//
// A promise ends early when the candidate drops its claim, or when the caller reports that the candidate's agent is Gone. A vote
// is renewed without a message as long as the voter's agent is found to be Stopped, so the primary does not lose its role merely
// because other agents have died.
//
// Members also remember whom they have voted for. Any two majorities share a member, so a winner learns of every node that may
// have accepted writes as the primary, and is told to catch up with those nodes first.
package election
