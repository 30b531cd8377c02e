// Package db has the questions that everything in package rescue asks a server: how a table is defined, which row has a
// key, who wrote it and when. It also renders names and values for SQL.
package db
