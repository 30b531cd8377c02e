// Package wallets is an application for chaos runs on Spock. Clients on all nodes change the same balances, which are
// a delta-apply column, and its releases rely on automatic DDL replication.
//
// Additions commute, so Judge, which is pure, knows each balance without knowing the order of the transactions.
package wallets
