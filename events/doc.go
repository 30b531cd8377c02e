// Package events defines what Healer publishes: the kinds of events, their
// CloudEvents 1.0 envelope, their subjects and their ids, and the interfaces of
// publishers and subscribers.
//
// It promises that an event which three agents report is one event: the id is a
// hash of what happened, never of who saw it or when. A Publisher never waits
// for a broker, and a Subscriber delivers no id twice.
//
// Events do not start, stop or change a plan. Agents read them for the status, known
// differences and hooks; see docs/internals/decisions/0004-level-triggered.md.
//
// Package events must never import a broker; events/natsbus is the adapter, and
// events/eventstest a fake with the same contract.
package events
