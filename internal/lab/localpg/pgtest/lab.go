package pgtest

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/internal/lab/localpg"
)

// Patience limits each wait of a Lab. It is generous, because it only ends tests that hang.
const Patience = 90 * time.Second

// Lab is a test with its mesh. A package's tests embed it in what else they need. Its methods fail the test
// instead of returning an error, and also work while the test is cleaned up.
type Lab struct {
	*testing.T

	Mesh *localpg.Mesh
}

// NewLab starts a mesh as Mesh does.
func NewLab(t *testing.T, opts localpg.Options) Lab {
	t.Helper()
	return Lab{T: t, Mesh: Mesh(t, opts)}
}

// For is the same mesh for a subtest.
func (l Lab) For(t *testing.T) Lab { return Lab{T: t, Mesh: l.Mesh} }

// Must ends the test if one of the errors is not nil.
func (l Lab) Must(errs ...error) {
	l.Helper()
	if err := errors.Join(errs...); err != nil {
		l.Fatal(err)
	}
}

// Exec runs SQL on a node. Without arguments it may have several statements, which are one transaction.
func (l Lab) Exec(node, sql string, args ...any) {
	l.Helper()
	if err := l.Mesh.Exec(context.WithoutCancel(l.Context()), node, sql, args...); err != nil {
		l.Fatalf("%s: %v", sql, err)
	}
}

// Everywhere runs SQL on each node.
func (l Lab) Everywhere(sql string) {
	l.Helper()
	for _, node := range l.Mesh.Names() {
		l.Exec(node, sql)
	}
}

// Value returns the one value that a query selects on a node.
func Value[T any](l Lab, node, sql string, args ...any) T {
	l.Helper()
	v, err := localpg.Value[T](context.WithoutCancel(l.Context()), l.Mesh.Node(node), sql, args...)
	if err != nil {
		l.Fatalf("%s: %s: %v", node, sql, err)
	}
	return v
}

// Text is Value for a text.
func (l Lab) Text(node, sql string, args ...any) string {
	l.Helper()
	return Value[string](l, node, sql, args...)
}

// CaughtUp waits until these nodes, or else all, have applied what the others of them had committed.
func (l Lab) CaughtUp(nodes ...string) {
	l.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.Context()), Patience)
	defer cancel()
	l.Must(l.Mesh.WaitCaughtUp(ctx, nodes...))
}

// Eventually waits until check returns nil.
func (l Lab) Eventually(what string, check func() error) {
	l.Helper()
	Eventually(l, Patience, what, check)
}
