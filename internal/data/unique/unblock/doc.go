// Package unblock gets an apply worker going again when a row stops it. It removes or replaces a row that blocks an incoming
// change, or temporarily inserts (lends) a row that an incoming UPDATE needs.
package unblock
