// Package schema has the JSON Schemas (draft-07) of Healer's events: one of the
// envelope, and one of the data of each kind.
//
// They are generated from the Go types that the events are published with, by this
// package's test. It fails when the two differ, and generates them again with
//
//	go test ./events/schema -args -rewrite
//
// The same test generates README.md, docs/asyncapi.yaml, and the tables of
// docs/reference/events.md. A schema allows unknown fields, so that events of newer agents are
// valid as well.
package schema
