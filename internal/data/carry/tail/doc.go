// Package tail handles the tail of a deposed primary: the transactions that it had committed but no survivor had
// received when clients moved to its successor. The package reads them from the deposed node's WAL, and applies on the
// new primary those that conflict.Tail accepts. It saves the rejected ones and lists their rows, so that a comparison
// can undo them on the deposed node.
//
// Memory use is bounded, whatever the size of the tail.
package tail
