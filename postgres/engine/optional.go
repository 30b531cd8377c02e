package engine

import (
	"fmt"

	"healer/postgres"
	"healer/topology"
)

// This file has the optional interfaces of a Dialect. A Dialect written outside this module need not implement them.

// Linked is a Dialect that says how subscriptions and slots are matched.
type Linked interface {
	// Self returns an SQL expression for the node's own numeric id in the engine's catalogs, or 0 if it has none. Output
	// returns the output plugin of the slots that subscriptions read.
	Self() string
	Output() string
}

// Dated is a Plugged that says how to find the beginnings of transactions in the output
// of its plugin.
type Dated interface {
	Begins(reading []byte) (postgres.Begins, error)
}

// Resolved is a Plugged with the SQL by which an operator confirms that the transactions
// discarded by a subscription have been dealt with.
type Resolved interface {
	Resolve(name string) string
}

// Repeating is a Dialect whose apply workers, after a crash of the node, receive transactions again that they had already
// applied. They stop at one that conflicts with what was written since.
type Repeating interface {
	// SkipRepeated returns a query that makes a disabled subscription skip the transaction at which it stopped, if the node has
	// certainly applied that transaction before.
	SkipRepeated(name string) string
}

// Missing is a Dialect whose apply workers stop at an UPDATE of a row that does not exist.
type Missing interface {
	// Missed returns a query for the rows that the worker of a disabled subscription failed to find when it last stopped, as a
	// JSON array of MissedRow.
	Missed(name string) string
}

// MissedRow is a row that an apply worker tried to update but did not find.
type MissedRow struct {
	topology.TableName
	// Columns are those of its primary key, Key their values.
	Columns []string `json:"columns"`
	Key     []string `json:"key"`
	// Values are those that the UPDATE sets, by column; nil is NULL. At is its commit timestamp in
	// microseconds since 1970.
	Values map[string]*string `json:"values"`
	At     int64              `json:"at"`
}

func (t nodeDialect) self() string {
	if l, ok := t.Dialect.(Linked); ok {
		return l.Self()
	}
	return "0"
}

func (t nodeDialect) output() string {
	if l, ok := t.Dialect.(Linked); ok {
		return l.Output()
	}
	return t.plugin()
}

func (t nodeDialect) begins(reading []byte) (postgres.Begins, error) {
	if d, ok := t.Dialect.(Dated); ok {
		return d.Begins(reading)
	}
	return postgres.Begins{}, fmt.Errorf("cannot find a WAL position by time, because Healer cannot read commit times from %s: give an LSN instead", t.Name())
}

// resolve returns what an operator has to run first, followed by "; and ".
func (t nodeDialect) resolve(subscription string) string {
	if r, ok := t.Dialect.(Resolved); ok {
		return r.Resolve(subscription) + "; and "
	}
	return ""
}
