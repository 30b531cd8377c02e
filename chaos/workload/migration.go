package workload

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"healer/internal/concurrent/beat"
)

// naming is what the table item and its column v are called. The history keeps their first names.
type naming struct{ table, column string }

// in puts the names into a statement.
func (n naming) in(sql string) string {
	sql = strings.ReplaceAll(sql, "{item}", pgx.Identifier{Namespace, n.table}.Sanitize())
	return strings.ReplaceAll(sql, "{v}", pgx.Identifier{n.column}.Sanitize())
}

// Names returns the present names of the table account or item, and of its column with a number.
func (w *Workload) Names(table string) (schema, name, column string) {
	if table == "account" {
		return Namespace, table, "balance"
	}
	n := w.board.present()
	return Namespace, n.table, n.column
}

// Hold keeps the clients from writing item until Resume, also if it fails. It waits until every node
// has flushed what they wrote there; only laggard, if it is named, may lack writes of origin.
func (w *Workload) Hold(ctx context.Context, origin, laggard string) error {
	for {
		if err := w.board.hold(origin, laggard); err == nil || !beat.Sleep(ctx, retryPause) {
			return err
		}
	}
}

// Resume lets the clients write item again, under these names.
func (w *Workload) Resume(name, column string) {
	w.board.mu.Lock()
	defer w.board.mu.Unlock()
	w.board.held, w.board.names = false, naming{name, column}
}

// present returns the names, which do not change while a row is reserved.
func (b *board) present() naming {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.names
}

// hold stops giving out rows, and returns why the table is not at rest yet.
func (b *board) hold(origin, laggard string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held = true
	for _, it := range b.all {
		if it.busy || it.doubtful {
			return fmt.Errorf("a write of row %d has not ended", it.key)
		}
		for _, n := range b.nodes {
			behind := n != it.node && b.last[n].Seen[it.client] < it.sequence
			if behind && (n != laggard || it.node != origin) {
				return fmt.Errorf("%s still lacks writes of %s", n, it.node)
			}
		}
	}
	return nil
}
