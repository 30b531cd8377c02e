package verify_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestRoundTrips: between regions, small tables that are equal take a few round trips, however many there are.
func TestRoundTrips(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables, most = 450, 60
	mesh := pgtest.Mesh(t, localpg.Options{Schema: []string{fmt.Sprintf(`do $$ begin for i in 1..%d loop
		execute format('create table t%%s (id int primary key, v int); insert into t%%1$s values (1, 1)', i); end loop; end $$`, tables)}})
	file, trips := agenttest.Unattended(t, mesh).File().String(), new(localpg.Trips)
	for _, s := range mesh.Nodes() {
		p := pgtest.Proxy(t, s.Addr())
		p.Delay(40 * time.Millisecond)
		p.Count(trips)
		file = strings.Replace(file, fmt.Sprintf("port=%d ", s.Port()), fmt.Sprintf("port=%d ", p.Port()), 1)
	}
	path := filepath.Join(t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	// A barrier asks again until replication has caught up, which takes more round trips on a busy machine.
	pgtest.Eventually(t, time.Minute, "a comparison in few round trips", func() error {
		before := trips.Sequential()
		said, err := exec.CommandContext(t.Context(), "healer", "verify", "--config", path).CombinedOutput()
		if err != nil || !bytes.Contains(said, fmt.Appendf(nil, "public.t%d ", tables)) {
			t.Fatalf("%v: %s", err, said)
		}
		got := trips.Sequential() - before
		t.Log(got, "round trips")
		if got > most {
			return fmt.Errorf("%d round trips, want %d at most", got, most)
		}
		return nil
	})
}
