// Package tail deals with the tail of a deposed primary: the transactions that it had committed, and that no survivor had
// when clients went on with its successor. It reads them from that node's WAL, applies on the primary those that
// conflict.Tail lets count, saves the others, and names their rows, so that a comparison can take them back.
//
// Memory is limited, whatever the size of a tail.
package tail
