// Package repairs is the one way by which Healer changes rows by its own decision. A process has a
// Gate, and each piece of work that may write begins a Repair there. The Repair makes the values with
// which packages rowsync and apply reach a node, so that every write is admitted first (package
// permit), and what it replaces is on disk (package saved).
package repairs
