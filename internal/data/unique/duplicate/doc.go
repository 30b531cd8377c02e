// Package duplicate finds rows on two live nodes that have the same key or unique value, and decides which of them is kept. It
// writes no rows itself. Package apply acts on its decisions while it applies the backlog of a stopped link. If other rows may
// reference the duplicates, they are recorded on the server (marked) instead, and package repoint acts on the decision later.
package duplicate
