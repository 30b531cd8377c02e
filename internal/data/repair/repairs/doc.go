// Package repairs is the only path by which Healer changes rows by its own decision. Each process has one Gate, and each piece
// of work that may write begins a Repair there. The Repair builds the node descriptions that the packages rowsync and apply
// work with. This ensures that every write is first permitted (package permit), and that what it replaces is on disk (package
// saved).
package repairs
