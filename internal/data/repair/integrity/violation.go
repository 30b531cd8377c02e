package integrity

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/schema"
)

// Violation is the error for a write that would break a foreign key. It wraps the error that PostgreSQL would have
// raised, so it counts as a refusal by a constraint.
type Violation struct {
	Node string
	Key  schema.ForeignKey
	// Referenced is set if the write would remove a parent that has children. Otherwise the written row lacks its parent.
	Referenced bool
	// values holds the values of the foreign key's columns; empty if they were not read.
	values []string
}

// shownBytes is how many bytes of a value are shown in a message.
const shownBytes = 128

func (c Check) violation(i int) *Violation {
	v := &Violation{Node: c.guard.node, Key: c.key, Referenced: c.parent}
	row, columns := c.writes[i].New, c.key.ChildColumns
	if c.parent {
		row, columns = c.writes[i].Old, c.key.ParentColumns
	}
	if slices.ContainsFunc(columns, func(name string) bool { _, known := row[name]; return !known }) {
		return v
	}
	for _, name := range columns {
		text := "null"
		if value := row[name]; value != nil {
			text = strings.ToValidUTF8(string(value[:min(len(value), shownBytes)]), "")
		}
		v.values = append(v.values, text)
	}
	return v
}

// Error describes the violation, and what an operator can do about it.
func (v *Violation) Error() string {
	if v.Referenced {
		return v.fact() + ": first delete them, or give them another parent row"
	}
	return v.fact() + ": first repair or insert the parent row"
}

// WithoutRemedy returns the text of err for a caller that gives advice of its own.
func WithoutRemedy(err error) string {
	if v, is := errors.AsType[*Violation](err); is {
		return strings.Replace(err.Error(), v.Error(), v.fact(), 1)
	}
	return err.Error()
}

func (v *Violation) fact() string {
	with := func(columns []string) string {
		if v.values == nil {
			return ""
		}
		return " with (" + strings.Join(columns, ", ") + ")=(" + strings.Join(v.values, ", ") + ")"
	}
	if v.Referenced {
		return fmt.Sprintf("on %s, rows of %s%s would lose their parent (foreign key %s)",
			v.Node, v.Key.Child.Name, with(v.Key.ChildColumns), v.Key.Name)
	}
	return fmt.Sprintf("on %s, the row would lack its parent in %s%s (foreign key %s)",
		v.Node, v.Key.Parent.Name, with(v.Key.ParentColumns), v.Key.Name)
}

func (v *Violation) Unwrap() error {
	return &pgconn.PgError{
		Severity: "ERROR", Code: "23503", Message: v.Error(), // foreign_key_violation
		SchemaName: v.Key.Child.Name.Schema, TableName: v.Key.Child.Name.Name, ConstraintName: v.Key.Name,
	}
}

// Violated reports whether an error is or wraps a Violation.
func Violated(err error) bool {
	_, is := errors.AsType[*Violation](err)
	return is
}
