package topology

import (
	"errors"
	"fmt"
	"strings"
)

// Class says whether it makes sense to retry a failed action.
type Class int

const (
	// Permanent errors persist until somebody changes something, so an immediate retry is useless. It is the zero value, so
	// that an unclassified error is never retried blindly.
	Permanent Class = iota
	// Transient errors go away without intervention: a lost connection, a server that is starting up, a slot still held by a
	// session that is ending.
	Transient
	// Conflict means that another agent or command holds something that the action needs, such as the recovery lock of an
	// origin. The holder continues. The caller must observe the mesh again before it does anything else.
	Conflict
)

// String names the class as journals and metrics show it.
func (c Class) String() string {
	switch c {
	case Transient:
		return "transient"
	case Conflict:
		return "conflict"
	default:
		return "permanent"
	}
}

// Fault is an error with the details that an operator needs: its class, a stable code, and the remedy.
type Fault struct {
	Class Class
	// Code is a stable, machine-readable name such as "lock_held" or an
	// SQLSTATE such as "57P03".
	Code string
	// Node is the server on which the error occurred; empty if it concerns no particular server.
	Node string
	// Hint is the remedy, as an instruction or a command.
	Hint string
	// Err is the cause.
	Err error
}

// Error implements error.
func (f *Fault) Error() string {
	msg := f.Code
	if f.Err != nil {
		msg = f.Err.Error()
	}
	if f.Node != "" && !strings.HasPrefix(msg, f.Node+": ") { // its cause may name the node already
		msg = f.Node + ": " + msg
	}
	if hint := " (" + f.Hint + ")"; f.Hint != "" && !strings.HasSuffix(msg, hint) { // a Fault may pass on the hint of its cause
		msg += hint
	}
	return msg
}

// Unwrap gives the cause to errors.Is and errors.As.
func (f *Fault) Unwrap() error { return f.Err }

// ClassOf returns the class of the outermost Fault in err's chain, or Permanent
// when there is none.
func ClassOf(err error) Class {
	var f *Fault
	if errors.As(err, &f) {
		return f.Class
	}
	return Permanent
}

// Faultf makes a Fault from a format, without a node or a hint.
func Faultf(class Class, code, format string, args ...any) *Fault {
	return &Fault{Class: class, Code: code, Err: fmt.Errorf(format, args...)}
}

// WithoutHint returns the text of an error without a hint that is shown separately.
func WithoutHint(text, hint string) string {
	if hint == "" {
		return text
	}
	return strings.ReplaceAll(text, " ("+hint+")", "")
}

// Explained splits an error into its text and its remedy, if it has one.
func Explained(err error) (text, hint string) {
	if f, ok := errors.AsType[*Fault](err); ok {
		hint = f.Hint
	}
	return WithoutHint(err.Error(), hint), hint
}
