package term

// CannotFollow is the reason of the bar with which agents begin to rebuild a node that cannot follow the primary. By
// itself, that bar only keeps the node from confirming commits.
const CannotFollow = "cannot_follow"
