// Package wal reads a node's log as changes of rows, and finds the same table on another node.
package wal
