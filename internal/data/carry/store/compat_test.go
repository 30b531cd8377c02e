package store

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"

	"healer/topology"
)

// TestEarlierStore reads two segments that the Writer of 0.6 has written. Beside three commits, of which the last
// was streamed, they have a rolled-back subtransaction, an aborted stream and an unfinished one.
func TestEarlierStore(t *testing.T) {
	t.Parallel()
	recorded, err := zip.OpenReader("testdata/compat/store.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = recorded.Close() }()
	parent := t.TempDir()
	if err := os.CopyFS(parent, recorded); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(parent, "store")
	if from, err := FirstAttempt(dir, 30); from != 20 || err != nil {
		t.Errorf("it was first applied from %d, want 20: %v", from, err)
	}
	for applied, want := range map[topology.LSN]string{
		0:  "first, 0/14, large, next segment, 0/1E, streamed, last, 0/28",
		30: "streamed, last, 0/28",
		40: "",
	} {
		var read []string
		err := Read(dir, applied, func(raw []byte) error {
			m, err := pglogrepl.Parse(raw)
			switch m := m.(type) {
			case *pglogrepl.InsertMessage:
				read = append(read, strings.TrimSpace(string(m.Tuple.Columns[0].Data)))
			case *pglogrepl.CommitMessage:
				read = append(read, m.TransactionEndLSN.String())
			}
			return err
		})
		if got := strings.Join(read, ", "); got != want || err != nil {
			t.Errorf("after %s it has %q, want %q: %v", applied, got, want, err)
		}
	}
}
