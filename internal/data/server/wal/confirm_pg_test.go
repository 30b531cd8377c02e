package wal

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

var errDisk = errors.New("the disk has failed")

// failingDisk flushes only one commit.
type failingDisk struct{ commits int }

func (d *failingDisk) Append(message []byte) error {
	if MsgKind(message[0]) == MsgCommit {
		d.commits++
	}
	return nil
}

func (d *failingDisk) Flush() error {
	if d.commits > 1 {
		return errDisk
	}
	return nil
}

func TestNothingIsConfirmedBeforeItsFlush(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 1, Schema: []string{"CREATE TABLE t (n int); CREATE PUBLICATION p FOR TABLE t"}})
	l.Exec("n1", "SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
	conn, err := pgconn.Connect(t.Context(), l.Mesh.Node("n1").DSN()+" replication=database")
	l.Must(err)
	ended := make(chan error, 1)
	go func() {
		ended <- Confirm(t.Context(), conn, nil, StreamOptions{Node: "n1", Slot: "s", Publications: []string{"p"}}, true, &failingDisk{})
	}()
	const insert = "INSERT INTO t VALUES (1) RETURNING pg_current_wal_insert_lsn()::text"
	slotIs := func(condition string) error {
		if !pgtest.Value[bool](l, "n1", "SELECT "+condition+" FROM pg_replication_slots WHERE slot_name = 's'") {
			return errors.New("not " + condition)
		}
		return nil
	}
	first := l.Text("n1", insert)
	l.Eventually("the first commit is confirmed", func() error { return slotIs("confirmed_flush_lsn > '" + first + "'") })

	l.Exec("n1", insert)
	if err := <-ended; !errors.Is(err, errDisk) {
		t.Fatal(err)
	}
	_ = conn.Close(context.WithoutCancel(t.Context()))
	l.Eventually("the server has read all replies", func() error { return slotIs("NOT active") })
	if !pgtest.Value[bool](l, "n1", "SELECT count(*) > 0 FROM pg_logical_slot_peek_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')") {
		t.Error("the second commit is confirmed, although its flush has failed")
	}
}
