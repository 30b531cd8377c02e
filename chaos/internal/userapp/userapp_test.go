package userapp

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/chaos/internal/trial"
	"healer/chaos/workload"
	"healer/internal/data/repair/gate"
	"healer/internal/lab/localcluster"
	"healer/internal/sql/keyset"
	"healer/topology"
)

func setUp(t *testing.T, command string, limit time.Duration) error {
	t.Helper()
	n := Node{Name: "n1", URL: &url.URL{Scheme: "postgres", User: url.UserPassword("app", "pw"), Host: "127.0.0.1:1", Path: "/db"}}
	a := New(Options{Commands: trial.Commands{Setup: command}, Nodes: []Node{n}, Dir: t.TempDir(), Limit: limit})
	return a.SetUp(t.Context())
}

func TestFailedCommandShowsItsOutputAndLeadsOnlyToItsNode(t *testing.T) {
	t.Setenv("PGHOSTADDR", "127.0.0.2")
	t.Setenv("DATABASE_URL", "postgres://production")
	err := setUp(t, `seq 100; echo "$HEALER_NODE $DATABASE_URL $PGUSER:$PGPASSWORD@$PGHOST:$PGPORT/$PGDATABASE [$PGHOSTADDR]" >&2; exit 3`, time.Minute)
	const want = "| 100\n    | n1 postgres://app:pw@127.0.0.1:1/db app:pw@127.0.0.1:1/db []"
	said := fmt.Sprint(err)
	if !errors.Is(err, ErrCommand) || !strings.Contains(said, "exit status 3\n    | 87\n") || !strings.HasSuffix(said, want) {
		t.Errorf("got %v", err)
	}
}

func TestNoProcessIsLeftBehind(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end, want string
		limit     time.Duration
	}{
		"it ends":  {"true", "<nil>", time.Minute},
		"it hangs": {"wait", "it has not ended within 3s", 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "pid")
			err := setUp(t, fmt.Sprintf("trap '' TERM; sleep 600 & echo $! > %q; %s", file, c.end), c.limit)
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
			pid, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			err = localcluster.AwaitWithin(t.Context(), time.Minute, func(context.Context) error {
				if running(strings.TrimSpace(string(pid))) {
					return fmt.Errorf("process %s still runs", pid)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// running does not count a zombie, which has no command line.
func running(pid string) bool {
	line, _ := os.ReadFile("/proc/" + pid + "/cmdline")
	return len(line) > 0
}

func TestTallyCountsWhatSeveralNodesHaveSavedOnce(t *testing.T) {
	t.Parallel()
	var tally Tally
	add := func(schema, table, key, reason string, at int64) {
		name := topology.TableName{Schema: schema, Name: table}
		tally.Add(gate.Saved{Table: name, Key: keyset.Key{key}, Reason: reason, At: time.Unix(at, 0)})
	}
	add("public", "jobs", "1", "conflict_policy", 1)
	add("public", "jobs", "1", "by_column", 2)
	add("public", "jobs", "2", "logged_deletion", 2)
	add("public", "jobs", "2", "unique_value", 2)
	add("public", "a", "1", "left_out", 5)
	add("public", "a", "2", "left_out", 5)
	add("public", "a", "2", "left_out", 6)
	add("public", "children", "1", "merged", 1)
	children := topology.TableName{Schema: "public", Name: "children"}
	tally.Add(gate.Saved{Table: children, Key: keyset.Key{"2"}, Reason: "merged", Fate: gate.Added})
	add("public", "late", "1", "not_received", 1)
	add(workload.Namespace, "probe", "1", "left_out", 1)
	want := []trial.Table{{Name: "public.a", LeftOut: 2}, {Name: "public.jobs", Conflicts: 2, Duplicates: 1}}
	if got := tally.Tables(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
