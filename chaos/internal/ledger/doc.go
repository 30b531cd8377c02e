// Package ledger is how the applications of chaos runs record their transactions and judge them. A transaction that
// writes enters a row into a ledger, so the ledger of a node shows which ones it has, also of those that got no answer.
//
// What a node must have follows from what the clients were told, never from what the nodes agree on.
package ledger
