// Package unblock gets apply workers past rows that stop them: it removes, replaces or lends the row.
package unblock
