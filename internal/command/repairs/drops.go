package repairs

import (
	"context"
	"fmt"
	"io"
	"strings"

	"healer/config"
	"healer/internal/command/verify"
	"healer/internal/data/migration/dropped"
	"healer/internal/data/repair/gate"
	"healer/postgres"
	"healer/topology"
)

// withoutDrops narrows the choice to the tables with versions that were replaced, and returns those of which something
// was dropped. A table may be both.
func (c chosen) withoutDrops() (_ chosen, drops []topology.TableName) {
	all := c.tables
	c.tables = nil
	for _, name := range all {
		var replaced, gone bool
		if err := c.file.Each(name, func(s gate.Saved) error {
			replaced = replaced || !c.otherReason(s)
			gone = gone || s.Fate == dropped.Fate && (c.reason == "" || s.Reason == c.reason)
			return nil
		}); err != nil {
			replaced = true // the undo of that table says what is wrong with the file
		}
		if replaced {
			c.tables = append(c.tables, name)
		}
		if gone {
			drops = append(drops, name)
		}
	}
	return c, drops
}

// broughtBack is what was made again on one node.
type broughtBack struct {
	Node    string             `json:"node"`
	Objects []dropped.Restored `json:"objects"`
	// Next says how the other nodes get it.
	Next string `json:"next"`
}

func (c chosen) bringBack(ctx context.Context, r *verify.Restorer, tables []topology.TableName, dryRun bool) (*broughtBack, error) {
	b := &broughtBack{Node: r.Nodes[0], Next: "run healer schema sync to replicate it; until then, the other nodes' replication from this node waits"}
	if c.cfg.Schema.Heal == config.HealSchema {
		b.Next = "the agents will replicate it to the other nodes"
	}
	conn, err := r.Session(ctx, b.Node)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	b.Objects, err = dropped.Restore(ctx, conn, c.file, tables, dryRun)
	return b, err
}

func (b *broughtBack) table(w io.Writer, did string) {
	if b == nil || len(b.Objects) == 0 {
		return
	}
	for _, o := range b.Objects {
		fmt.Fprintf(w, "%s: %s on %s, with %d of %d saved rows\n", o.What, did, b.Node, o.Rows, o.Saved)
		for _, sql := range o.SQL {
			fmt.Fprintf(w, "  %s;\n", strings.NewReplacer("\n    ", " ", "\n", " ").Replace(sql))
		}
		for _, lack := range o.Lacks {
			fmt.Fprintln(w, "  not restored:", lack)
		}
	}
	fmt.Fprintln(w, b.Next)
}
