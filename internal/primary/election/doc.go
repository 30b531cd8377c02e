// Package election decides which node is the primary: the one that clients use for tables that need a
// single writer. It is pure: callers pass the time, carry the ballots and save the memory.
//
// It promises that no two members hold the role at the same moment, whatever messages are lost, delayed,
// repeated or reordered, and whichever members are paused or restarted, also without their memory.
//
// A member promises its vote to one node at a time, for a lease that it counts from when it has received
// the node's claim. The node holds the role while a majority's promises last, which it counts from when it
// has sent that claim, and only for four fifths of the lease. So the one assumption about time is that no
// member's monotonic clock runs a quarter faster than another's. Wall clocks may differ freely.
//
// A promise ends early when the node drops its claim, or when the caller reports that its agent is Gone. It is renewed
// without a message while the member's agent is found Stopped, so that dead agents alone do not take the role away.
//
// Members also remember whom they have voted for. Any two majorities share a member, so a winner learns of
// every node that may have taken writes as the primary, and is told to catch up with them first.
package election
