// Package conflict says which version of a row stands, and why: in a comparison, when a change of a gap
// meets a row, and when a row blocks an apply worker. Where the evidence does not say, it says that. It
// asks no server and reads no clock.
package conflict
