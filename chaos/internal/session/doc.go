// Package session has what the applications of chaos runs share: their clients' sessions and turns, the outcome of a
// commit, and the log of what clients were told.
//
// It must never import the parts that heal, because package workload uses it.
package session
