package engine

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"healer/postgres"
)

// This file has the handling of queue messages that pglogical and Spock share.

// Concerns reports whether a message addressed to the replication sets in text, an array literal, reaches a subscriber of sets.
// A message without sets reaches everyone.
func Concerns(text string, sets []string) bool {
	named, err := names(text)
	return err != nil || len(named) == 0 || slices.ContainsFunc(named, func(s string) bool { return slices.Contains(sets, s) })
}

// names parses the text of an array of names.
func names(text string) ([]string, error) {
	inner, ok := strings.CutPrefix(text, "{")
	inner, ok2 := strings.CutSuffix(inner, "}")
	if !ok || !ok2 {
		return nil, fmt.Errorf("cannot parse the replication sets of a message in the queue table of pglogical or Spock: %q is not an array; please report this as a bug", text)
	}
	var out []string
	var b strings.Builder
	quoted, escaped := false, false
	for _, r := range inner {
		switch {
		case escaped:
			escaped = false
			b.WriteRune(r)
		case r == '\\':
			escaped = true
		case r == '"':
			quoted = !quoted
		case r == ',' && !quoted:
			out = append(out, b.String())
			b.Reset()
		default:
			b.WriteRune(r)
		}
	}
	if b.Len() > 0 || len(out) > 0 {
		out = append(out, b.String())
	}
	return out, nil
}

// SetSequence returns the Command for a message that sets a sequence. The command only moves the sequence forward, because it
// may already have a later value from another node.
func SetSequence(message string) Command {
	var m struct {
		Schema string `json:"schema_name"`
		Name   string `json:"sequence_name"`
		Last   string `json:"last_value"`
	}
	if err := json.Unmarshal([]byte(message), &m); err != nil || m.Name == "" {
		return Command{Stop: "it sets a sequence, but cannot be parsed: " + message, By: "set the sequence with setval"}
	}
	name := postgres.Ident(m.Schema) + "." + postgres.Ident(m.Name)
	return Command{SQL: "SELECT setval(" + postgres.Literal(name) + ", greatest((SELECT last_value FROM " + name + "), " +
		postgres.Literal(m.Last) + "::bigint))"}
}

// StatementOf returns the SQL in a message: a JSON string.
func StatementOf(message string) string {
	var sql string
	if err := json.Unmarshal([]byte(message), &sql); err != nil {
		return message
	}
	return sql
}

// UnknownMessage returns the Command for a queue message of an unknown type: stop, and ask the operator to do what the message
// says.
func UnknownMessage(kind, message string) Command {
	return Command{Stop: fmt.Sprintf("it is a message of unknown type %q: %s", kind, message), By: "carry out the message by hand"}
}
