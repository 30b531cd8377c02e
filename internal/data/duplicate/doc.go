// Package duplicate finds the rows of two live nodes that have one key or unique value, and tells package
// apply which of them stays. It only reads.
package duplicate
