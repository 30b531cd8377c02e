package journal

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"healer/internal/data/server/db"
	"healer/postgres"
	"healer/topology"
)

// Record is a row of the journal, as far as agents look into it.
type Record struct {
	ID string `json:"-"`
	// Commit is where the commit record of its transaction begins.
	Commit topology.LSN `json:"-"`
	Kind   string       `json:"kind"`
	SQL    string       `json:"sql"`
	// Table is the replicated table that it is about, if any, and Sequence likewise.
	Table    string `json:"table"`
	Sequence string `json:"sequence"`
	// Converted has the columns whose values a statement converts, with their types before.
	Converted map[string]string `json:"converted"`
}

// ParseRecord takes the columns of a row. What it cannot read stays empty: the id is all that is needed to skip a record.
func ParseRecord(id, content []byte, commit topology.LSN) Record {
	r := Record{ID: string(id), Commit: commit}
	_ = json.Unmarshal(content, &r)
	return r
}

// String is a line for an operator. Of a statement that may have a password it has only the first words.
func (r Record) String() string {
	const longest = 200
	words := strings.Fields(r.SQL)
	switch {
	case len(words) == 0:
		return "the values of " + cmp.Or(r.Table, r.Sequence, "a table")
	case strings.Contains(strings.ToLower(r.SQL), "password '") || strings.Contains(strings.ToLower(r.SQL), "password="):
		return strings.Join(words[:min(len(words), 3)], " ") + " ..."
	}
	return fmt.Sprintf("%.*s", longest, strings.Join(words, " "))
}

// Skip is the statement by which a node does without the record.
func (r Record) Skip() string { return "SELECT healer_ddl.skip(" + db.QuoteLiteral(r.ID) + ")" }

// Skip has a node do without records.
func Skip(ctx context.Context, s *postgres.Server, ids []string) error {
	return s.Exec(ctx, "SELECT healer_ddl.skip(id::uuid) FROM unnest($1::text[]) id", ids)
}

// Failure says at which record a node has last failed, and why; 0 if at none. It has to outlast the rollback, so it is the value of a
// sequence: the first 32 bits of the record's id, and below them the five characters of the SQLSTATE, in six bits each.
type Failure int64

const codeBits, codeLength = 6, 5

// Of reports whether it is the failure of that record.
func (f Failure) Of(r Record) bool {
	return strings.HasPrefix(r.ID, fmt.Sprintf("%08x", int64(f)>>(codeBits*codeLength)))
}

// Code is the SQLSTATE.
func (f Failure) Code() string {
	code := make([]byte, codeLength)
	for i := range code {
		code[i] = '0' + byte(f>>(codeBits*i)&(1<<codeBits-1))
	}
	return string(code)
}

// TooSlow reports whether the record's transaction takes so long that the provider ends the connection meanwhile. An apply worker
// answers no keepalive during a statement. Healer's own sessions do, so one of these has to apply the transaction.
func (f Failure) TooSlow() bool { return f.Code() == "HL001" }

// LacksObject reports whether the statement has failed because the node's schema is not the one that its author had.
func (f Failure) LacksObject() bool {
	return f.Code() == "3F000" || strings.HasPrefix(f.Code(), "42") && f.Code() != "42501"
}

// Remedy says what to do on the node.
func (f Failure) Remedy(node string) string {
	switch code := f.Code(); {
	case strings.HasPrefix(code, "22"), strings.HasPrefix(code, "23"):
		return "correct or delete the rows of " + node + " that the statement refuses"
	case code == "55P03", code == "40P01":
		return "end the session that keeps a lock on " + node
	case code == "42501":
		return "create the author's role on " + node + ", with the same rights, and let the subscription's owner SET ROLE to it"
	case code == "2BP01":
		return "drop what depends on the object on " + node
	}
	return "give " + node + " what the statement needs, such as a role, an extension's files or a table"
}
