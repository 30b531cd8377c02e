package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/internal/sql/schema"
	"healer/postgres/engine"
	"healer/topology"
)

// deliverWithin is how long a node gets to send its last transactions to the one that is saved. If it takes longer, it is saved too.
const deliverWithin = 15 * time.Second

// SavedNode is a pg_dump archive of a node's database as it was before a restore.
type SavedNode struct {
	Node string `json:"node"`
	File string `json:"file"`
}

// mostAdvanced returns the other node that has most of the restored node's old transactions; of equals, the last primary.
func (r *Restore) mostAdvanced() topology.NodeState {
	weight := func(is bool) int { return map[bool]int{true: 1}[is] }
	return slices.MaxFunc(r.others(), func(a, b topology.NodeState) int {
		hasA, _ := a.From(r.Node)
		hasB, _ := b.From(r.Node)
		primary := term.Latest(r.seen)
		return cmp.Or(weight(r.incomplete(b.Name))-weight(r.incomplete(a.Name)), cmp.Compare(hasA.Progress, hasB.Progress),
			weight(slices.Contains(primary, a.Name))-weight(slices.Contains(primary, b.Name)))
	})
}

// save dumps the most advanced node, and each other one that may have rows which that one lacks.
func (r *Restore) save(ctx context.Context) error {
	if r.SaveIn == "" {
		return nil
	}
	first := r.mostAdvanced()
	nodes := []string{first.Name}
	for _, n := range r.others() {
		if n.Name != first.Name && !r.covers(ctx, first, n) {
			nodes = append(nodes, n.Name)
		}
	}
	for _, node := range nodes {
		file, err := r.dump(ctx, node)
		if err != nil {
			return codes.New("not_saved").On(node).
				Remedy("use --save-in to name a directory with enough free space; or back up the node yourself, "+
					"and use --no-save").
				Errorf("cannot dump the node's data before replacing it: %w", err)
		}
		r.say("%s: saved in %s", node, file)
		r.result.Saved = append(r.result.Saved, SavedNode{node, file})
	}
	return nil
}

// covers reports whether a node is shown to have all that another one has.
func (r *Restore) covers(ctx context.Context, saved, n topology.NodeState) bool {
	if sub, _ := saved.From(n.Name); !sub.Enabled {
		return false
	}
	limited, cancel := context.WithTimeout(ctx, deliverWithin)
	defer cancel()
	own := newReplacing(r.firstFilling(n.Name))
	return r.Engine.Barrier(limited, []engine.Pair{{From: n.Name, To: saved.Name}}) == nil && inOrder(ctx, own.noLocalObjects, own.noLocalRows) == nil
}

// dump writes a node's database to a new file that only this user can read. Large objects are left out, because a restore does not
// touch them.
func (r *Restore) dump(ctx context.Context, node string) (string, error) {
	name := fmt.Sprintf("healer-%s-%s-%s-*.dump.partial", r.Config.Cluster, node, time.Now().UTC().Format("20060102T150405Z"))
	dir, err := filepath.Abs(r.SaveIn)
	if err != nil {
		return "", err
	}
	file, err := os.CreateTemp(dir, name)
	if err != nil {
		return "", err
	}
	r.say("%s: saving its rows", node)
	n, _ := r.Config.Node(node)
	cmd, err := pgDump(ctx, r.Fill.Bin, n, "--format=custom", "--file="+file.Name(), "--no-subscriptions", "--no-publications", "-B",
		"--exclude-schema="+schema.JournalSchema, "--lock-wait-timeout="+fmt.Sprint(removeLimit.Milliseconds()))
	err = errors.Join(err, file.Close())
	if err == nil {
		_, err = output(cmd)
	}
	if err != nil {
		return "", errors.Join(err, os.Remove(file.Name()))
	}
	whole := strings.TrimSuffix(file.Name(), ".partial")
	return whole, os.Rename(file.Name(), whole)
}
