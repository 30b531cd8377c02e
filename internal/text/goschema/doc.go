// Package goschema writes JSON Schemas from Go types and their comments, so that the
// documentation matches the code. It is for tests that keep documents up to date.
package goschema
