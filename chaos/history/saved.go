package history

import (
	"bytes"
	"strings"
)

// Saved is a version of a row that Healer has saved before it replaced it.
type Saved struct {
	Table string `json:"table"`
	Key   string `json:"key"`
	// Transaction wrote the version, Node had it.
	Transaction string `json:"transaction"`
	Node        string `json:"node"`
	Reason      string `json:"reason"`
	// ByCommand: an operator's command saved it, and no agent.
	ByCommand bool `json:"by_command,omitempty"`
}

// Decision is an operator's answer to a readmission that has stopped.
type Decision struct {
	// Code is the failure, Node what was to be readmitted, For the node whose side stands.
	Code string `json:"code"`
	Node string `json:"node"`
	For  string `json:"for"`
}

// RowKey returns the key under which a row is recorded. A serial number may be given out twice, and these are two
// rows: so the key of such a row ends with the transaction in which it was born.
func RowKey(primary [][]byte, born []byte) string {
	key := string(bytes.Join(primary, []byte("/")))
	if born == nil {
		return key
	}
	return key + "@" + string(born)
}

// Serial returns a row's key as the server has it.
func Serial(key string) string {
	serial, _, _ := strings.Cut(key, "@")
	return serial
}
