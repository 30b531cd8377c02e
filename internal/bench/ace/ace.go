// Package ace runs pgEdge ACE in benches, to compare Healer with it: the program with
// which its users compare and repair tables. It is built elsewhere, and only called by
// its documented commands.
package ace

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// cluster is the name of ACE's cluster, and of the file that describes its servers.
const cluster = "bench"

// ACE is the program, with a directory in which it writes its reports.
type ACE struct {
	program, dir string
}

type group struct {
	Name     string `json:"name"`
	IsActive string `json:"is_active"`
	PublicIP string `json:"public_ip"`
	Port     string `json:"port"`
}

type login struct {
	Name     string `json:"db_name"`
	User     string `json:"db_user"`
	Password string `json:"db_password"`
}

// New prepares a directory for comparisons of the servers with these names and DSNs, with
// ACE's own settings.
func New(ctx context.Context, program, dir string, names []string, dsn func(name string) string) (*ACE, error) {
	program, err := filepath.Abs(program)
	if err != nil {
		return nil, err
	}
	var file struct {
		JSONVersion string `json:"json_version"`
		ClusterName string `json:"cluster_name"`
		PgEdge      struct {
			Databases []login `json:"databases"`
		} `json:"pgedge"`
		NodeGroups []group `json:"node_groups"`
	}
	file.JSONVersion, file.ClusterName = "1.0", cluster
	for _, n := range names {
		c, err := pgx.ParseConfig(dsn(n))
		if err != nil {
			return nil, err
		}
		file.PgEdge.Databases = []login{{c.Database, c.User, c.Password}}
		file.NodeGroups = append(file.NodeGroups, group{n, "on", c.Host, strconv.Itoa(int(c.Port))})
	}
	b, err := json.Marshal(file)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(dir, cluster+".json"), b, 0o600); err != nil {
		return nil, err
	}
	a := &ACE{program, dir}
	_, _, err = a.run(ctx, "config", "init")
	return a, err
}

// Diff compares a table on all nodes. It returns how long that took, and the file with the
// differences, empty when there are none.
func (a *ACE) Diff(ctx context.Context, table string) (took time.Duration, report string, err error) {
	// One worker for each core, because more do not help, and the extension that it needs
	// in the databases.
	args := []string{"table-diff", "--concurrency-factor", "1", "--ensure-pgcrypto"}
	took, said, err := a.run(ctx, append(args, cluster, table)...)
	if err != nil {
		return took, "", err
	}
	found, err := filepath.Glob(filepath.Join(a.dir, "*_diffs-*.json"))
	if err != nil || len(found) == 0 {
		if err == nil && !strings.Contains(said, "MATCH") {
			err = fmt.Errorf("ACE neither reports the tables as equal nor writes a report:\n%s", said)
		}
		return took, "", err
	}
	kept := filepath.Join(a.dir, fmt.Sprintf("found-%d.json", time.Now().UnixNano()))
	return took, kept, os.Rename(found[len(found)-1], kept)
}

// Repair makes the other nodes equal to the source, with the report of a Diff.
func (a *ACE) Repair(ctx context.Context, table, report, source string, nodes ...string) (time.Duration, error) {
	took, _, err := a.run(ctx, "table-repair", "--diff-file="+report, "--source-of-truth="+source, "--nodes", strings.Join(nodes, ","), cluster, table)
	return took, err
}

func (a *ACE) run(ctx context.Context, args ...string) (time.Duration, string, error) {
	cmd := exec.CommandContext(ctx, a.program, args...)
	cmd.Dir = a.dir
	begin := time.Now()
	said, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("ace %s: %w\n%s", strings.Join(args, " "), err, said)
	}
	return time.Since(begin), string(said), err
}
