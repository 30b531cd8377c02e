// Package db runs statements in a session whose values have one text form, and reads who wrote a row and when.
package db
