package enginetest

import (
	"errors"
	"io"
	"strings"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/server/history"
	"healer/postgres"
	"healer/topology"
)

// readsHistory: the history slot shows the writes of all origins since its mark, also to an engine that has observed
// nothing.
func readsHistory(r rig) {
	ctx, db := r.Context(), r.Mesh.Database()
	server, err := postgres.Open("n2", r.Mesh.Node("n2").DSN())
	r.Must(err)
	defer server.Close()
	open := history.Open(r.e, server, "n2")
	if _, err := open(ctx, 0); !errors.Is(err, history.ErrNoSlot) {
		r.Errorf("without a slot: %v", err)
	}
	r.Must(r.e.CreateSeed(ctx, "n2", "n3"))
	r.Must(r.e.CreateHistory(ctx, "n2"))
	r.Must(r.e.DropSlot(ctx, "n2", topology.SeedSlotName(db, "n2", "n3")))
	trail, err := r.e.Trail(ctx, "n2")
	r.Must(err)
	r.Must(r.e.MarkHistory(ctx, "n2", trail.Now))
	r.Exec("n3", "INSERT INTO kv VALUES (600, 'n3')")
	r.CaughtUp()
	r.Exec("n2", "DELETE FROM kv WHERE k = 600")

	kv := topology.TableName{Schema: "public", Name: "kv"}
	var until topology.LSN
	for _, open := range []evidence.OpenLog{open, history.Open(r.engine(), server, "n2")} {
		log, changes := r.logged(open, 0)
		if changes != "ID" || !log.Since(kv).Equal(trail.Now.At) || !log.Since(topology.TableName{Name: "other"}).IsZero() {
			r.Errorf("changes %q since %v, want ID since %v", changes, log.Since(kv), trail.Now.At)
		}
		until = log.Until
	}
	r.Exec("n2", "INSERT INTO kv VALUES (601, 'n2'); UPDATE kv SET v = '' WHERE k = 601")
	if log, changes := r.logged(open, until); changes != "IU" || log.From != until || !log.Since(kv).After(trail.Now.At) {
		r.Errorf("changes %q from %v since %v, want IU from %v", changes, log.From, log.Since(kv), until)
	}
	r.Must(r.e.DropSlot(ctx, "n2", topology.HistorySlotName(db, "n2")))
	r.Must(r.e.MarkHistory(ctx, "n2", topology.Milestone{}))
}

// logged reads a log, and returns a letter for each change.
func (r rig) logged(open evidence.OpenLog, from topology.LSN) (log evidence.Log, changes string) {
	r.Helper()
	log, err := open(r.Context(), from)
	r.Must(err)
	for {
		m, err := log.Stream.Next(r.Context())
		if errors.Is(err, io.EOF) {
			r.Must(log.Stream.Close(r.Context()))
			return log, changes
		}
		r.Must(err)
		if kind := string(m.Raw[:1]); strings.Contains("IUDT", kind) {
			changes += kind
		}
	}
}
