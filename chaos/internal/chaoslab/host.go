package chaoslab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/internal/lab/localpg"
)

// Provision replaces the data of a node's server and agent, which are down, by none.
func (l *Lab) Provision(node string) error {
	return errors.Join(l.mesh.Node(node).Reinit(), l.WipeAgent(node))
}

// WipeAgent removes the data directory of an agent that is down.
func (l *Lab) WipeAgent(node string) error { return os.RemoveAll(l.cluster.Agent(node).DataDir()) }

// agentEnv lets the agents find a pg_dump that can read all servers, with which they rebuild a node.
func (o Options) agentEnv() []string {
	newest := 0
	if len(o.Majors) > 0 && !slices.Contains(o.Majors, 0) {
		newest = slices.Max(o.Majors)
	}
	programs, err := localpg.Find(newest)
	if err != nil { // the start of the servers reports that, unless they are Spock's
		return o.Env
	}
	return append([]string{"PATH=" + programs.BinDir + string(filepath.ListSeparator) + os.Getenv("PATH")}, o.Env...)
}

const usageSQL = `select array[(select count(*) from pg_stat_activity where application_name like 'healer%' and backend_type in ('client backend', 'walsender')
		and application_name !~ '_mesh_'),
	(select coalesce(pg_current_wal_lsn() - min(restart_lsn), 0)::bigint from pg_replication_slots)]`

// Usage reads what the agent of a node uses.
func (l *Lab) Usage(ctx context.Context, node string) (history.Usage, error) {
	m, err := l.metrics(ctx, node)
	if err != nil {
		return history.Usage{}, err
	}
	server, err := localpg.Value[[]int64](ctx, l.mesh.Node(node), usageSQL)
	if err != nil {
		return history.Usage{}, err
	}
	disk, err := sizeOf(l.cluster.Agent(node).DataDir())
	return history.Usage{
		Node: node, UptimeS: time.Now().Unix() - m["process_start_time_seconds"], MemoryBytes: m["process_resident_memory_bytes"],
		Goroutines: m["go_goroutines"], Sessions: server[0], DiskBytes: disk, SlotBytes: server[1],
	}, err
}

// metrics are those of an agent that have no labels.
func (l *Lab) metrics(ctx context.Context, node string) (map[string]int64, error) {
	res, err := l.get(ctx, node, "/metrics")
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	text, err := io.ReadAll(res.Body)
	all := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if v, err := strconv.ParseFloat(value, 64); err == nil {
			all[name] = int64(v)
		}
	}
	if err == nil && all["go_goroutines"] == 0 {
		err = fmt.Errorf("the agent of %s has no metrics: %s", node, res.Status)
	}
	return all, err
}

func sizeOf(dir string) (sum int64, _ error) {
	err := filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			sum += info.Size()
		} else if errors.Is(err, fs.ErrNotExist) { // the agent replaces its files meanwhile
			return nil
		}
		return err
	})
	return sum, err
}
