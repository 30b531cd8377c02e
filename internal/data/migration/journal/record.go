package journal

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// Record is a row of the journal table, with the fields that agents need.
type Record struct {
	ID string `json:"-"`
	// Commit is the LSN at which the commit record of its transaction begins.
	Commit topology.LSN `json:"-"`
	Kind   string       `json:"kind"`
	SQL    string       `json:"sql"`
	// Table and Sequence name the replicated table or the sequence that the record concerns, if any.
	Table    string `json:"table"`
	Sequence string `json:"sequence"`
	// Converted maps the columns whose values the statement converts to their previous types.
	Converted map[string]string `json:"converted"`
	// Columns has the types of the columns that it makes or changes, and New the tables that it adds to the mesh.
	Columns map[string]string `json:"columns"`
	New     []string          `json:"new"`
	// Script is set if it runs the script of an extension, and Delegated if an ordinary role runs it for a superuser.
	Script    string `json:"script"`
	Delegated bool   `json:"delegated"`
}

// ParseRecord decodes the columns of a journal row. Fields that cannot be decoded stay empty, because the ID is enough to skip a
// record.
func ParseRecord(id, content []byte, commit topology.LSN) Record {
	r := Record{ID: string(id), Commit: commit}
	_ = json.Unmarshal(content, &r)
	return r
}

// String describes the record in one line for an operator. A statement that may contain a password is cut to its first words.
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

// Skip returns the statement that makes a node skip the record.
func (r Record) Skip() string { return "SELECT healer_ddl.skip(" + db.QuoteLiteral(r.ID) + ")" }

// Skip makes a node skip the records with these IDs, once the session's transaction has committed.
func Skip(ctx context.Context, conn *pgconn.PgConn, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	_, err := db.Query(ctx, conn, "SELECT healer_ddl.skip(id::uuid) FROM unnest($1::text[]) id", db.TextArray(ids))
	return err
}

// compared matches the statements about the kinds of objects that agents can make from the catalogs.
var compared = regexp.MustCompile(`(?is)^(grant|revoke|comment|(create|alter|drop)\s+((or\s+replace|unlogged|unique|recursive|materialized|constraint)\s+)*` +
	`(schema|extension|collation|type|domain|sequence|table|view|function|procedure|routine|index|trigger|policy|rule|statistics))\b`)

// Replaceable reports whether comparing the catalogs finds what the record does. Any other record has to run.
func (r Record) Replaceable() bool { return r.SQL == "" || compared.MatchString(r.SQL) }

// Failure says which record last failed on a node, and why; 0 if none has. It must survive the rollback, so it is stored as the
// value of a sequence. The high bits are the first 32 bits of the record's ID, and the low bits the five characters of the
// SQLSTATE, six bits each.
type Failure int64

const codeBits, codeLength = 6, 5

// Of reports whether the failure concerns that record.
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

// NeedsAgent reports whether the apply worker has left the record to an agent, because it outlasts wal_sender_timeout or the node
// ForgetsOrigin.
func (f Failure) NeedsAgent() bool { return f.Code() == "HL001" }

// LacksObject reports whether the statement failed because the node's schema differs from the one that the origin had. That
// includes a missing privilege, because REASSIGN OWNED is not recorded.
func (f Failure) LacksObject() bool { return f.Code() == "3F000" || strings.HasPrefix(f.Code(), "42") }

// Remedy tells the operator what to do on the node.
func (f Failure) Remedy(node string) string {
	switch code := f.Code(); {
	case strings.HasPrefix(code, "22"), strings.HasPrefix(code, "23"):
		return "correct or delete the rows on " + node + " that make the statement fail"
	case code == "55P03", code == "40P01":
		return "end the session that holds the conflicting lock on " + node
	case code == "42501":
		return "create the role that ran the statement on " + node + ", with the same privileges and members as on the other nodes"
	case code == "2BP01":
		return "drop the objects that depend on this object on " + node
	}
	return "create or install on " + node + " what the statement needs, such as a role, an extension or a table"
}
