package sequences

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// Collision is a sequence that can issue the same values on two nodes.
type Collision struct {
	Sequence string
	Nodes    [2]string
	// SQL holds, for each node, the statements that give the node its own residue class.
	SQL map[string]string
}

// Statements returns a node's SQL without BEGIN and COMMIT, for use in the caller's transaction.
func (c Collision) Statements(node string) string {
	return strings.TrimSuffix(strings.TrimPrefix(c.SQL[node], "BEGIN; "), "; COMMIT;")
}

// Remedy returns the statements that fix all the collisions, as one line for each node.
func Remedy(all ...Collision) (lines []string) {
	by := map[string][]string{}
	for _, c := range all {
		for node, sql := range c.SQL {
			by[node] = append(by[node], sql)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(by)) {
		lines = append(lines, "on "+node+": "+strings.Join(by[node], " "))
	}
	return lines
}

// Collisions finds the sequences that can issue the same values on two of the job's nodes.
func Collisions(ctx context.Context, job Job) (out []Collision, _ error) {
	r := &run{Job: job}
	if _, err := r.readCatalogs(ctx); err != nil {
		return nil, err
	}
	for _, f := range r.families(append([]string{r.Node}, r.Peers...)) {
		nodes, found, err := f.collision(ctx, r.Servers[r.Node])
		if err != nil {
			return nil, err
		}
		if !found {
			continue
		}
		sql, err := f.interleave(ctx, r.Servers[r.Node], len(f.peers))
		if err != nil {
			return nil, err
		}
		out = append(out, Collision{f.String(), nodes, sql})
	}
	return out, nil
}

// family is one sequence across the mesh: peers holds its series on each node where it counts in the same direction.
type family struct {
	*sequence
	peers []peer
}

// families returns a family for each sequence of nodes[0] whose values are stored unchanged in a replicated column.
func (r *run) families(nodes []string) (out []family) {
	first := r.catalogs[nodes[0]]
	for _, name := range slices.SortedFunc(maps.Keys(first), topology.TableName.Compare) {
		f := family{sequence: first[name]}
		for _, node := range nodes {
			if q := r.catalogs[node][name]; q != nil && q.Readable && q.plain() && (q.Increment < 0) == (f.Increment < 0) {
				f.peers = append(f.peers, peer{node, q.series()})
			}
		}
		if len(f.peers) > 0 {
			out = append(out, f)
		}
	}
	return out
}

// indexed returns a reader for the sequence's values in use on a server. It looks only at indexed columns, so it scans no table.
func (f family) indexed(s *postgres.Server) values {
	inUse := values{of: f.sequence}
	for _, c := range f.Columns {
		if c.Plain && c.Indexed {
			inUse.holders = append(inUse.holders, holder{s, c})
		}
	}
	return inUse
}

// collision returns two nodes that take their values from the same range and residue class. A wide gap in the values in use
// between two nodes counts as a boundary between ranges that were set by RESTART or setval.
func (f family) collision(ctx context.Context, s *postgres.Server) (nodes [2]string, found bool, _ error) {
	for i, a := range f.peers {
		for _, b := range f.peers[i+1:] {
			if a.apart(b.series) {
				continue
			}
			t := task{values: f.indexed(s), own: series{next: min(a.next, b.next), step: a.step}}
			if gap, err := t.endAtGap(ctx, max(a.next, b.next)); !gap {
				return [2]string{a.node, b.node}, err == nil, err
			}
		}
	}
	return nodes, false, nil
}

// furthest returns the highest next value of any node's series.
func (f family) furthest() int64 {
	next := f.peers[0].next
	for _, p := range f.peers {
		next = max(next, p.next)
	}
	return next
}

// interleave returns, by node, the statements that give each node its own residue class, with at least as many classes as nodes.
// The statements stay valid however late they are run: they compute the new value themselves, while the lock taken by ALTER
// SEQUENCE blocks nextval.
func (f family) interleave(ctx context.Context, s *postgres.Server, nodes int) (map[string]string, error) {
	step, ahead := PlacesFor(nodes), int64(1)
	of, end, within, bound := "greatest", "max", "<=", " NO MAXVALUE"
	t := task{values: f.indexed(s), own: series{first: f.furthest(), next: f.furthest(), last: f.limit(), step: uint64(step)}} //nolint:gosec // it is positive
	if f.Increment < 0 {
		step, of, end, within, bound = -step, "least", "min", ">=", " NO MINVALUE"
	}
	if !slices.ContainsFunc(f.peers, func(p peer) bool { return p.last != f.peers[0].last }) {
		bound, t.own.last = "", f.usable().last // all nodes have this bound, so it is the application's limit: keep it
	}
	last, found, err := t.endBeforeOutliers(ctx)
	if err != nil {
		return nil, err
	}
	if !t.own.short(t.own.next) && (!found || !t.own.short(last)) {
		ahead = margin // the other nodes keep issuing values until they have run their statements
	}
	used := fmt.Sprint("last_value, ", f.turn(f.furthest()))
	for _, c := range f.Columns {
		if c.Plain {
			used += fmt.Sprintf(", (SELECT %s(%s)::bigint FROM %s WHERE %[2]s %[4]s %[5]d)", end, postgres.Ident(c.Name), schema.QuoteTable(c.Table), within, f.turn(t.own.last))
		}
	}
	name, out := schema.QuoteTable(f.TableName), map[string]string{}
	for i, p := range f.peers {
		out[p.node] = fmt.Sprintf("BEGIN; ALTER SEQUENCE %[1]s INCREMENT %[2]d%[3]s; SELECT setval(%[4]s, (%[5]s(%[6]s) / %[2]d + %[7]d) * %[2]d + %[8]d) FROM %[1]s; %[9]s; COMMIT;",
			name, step, bound, postgres.Literal(name), of, used, ahead, i+1, f.startOver(p.series, step, int64(i+1)))
	}
	return out, nil
}

// startOver returns the statement that keeps a node's sequence on its offset when the sequence is restarted or cycles.
func (f family) startOver(s series, step, offset int64) string {
	name := schema.QuoteTable(f.TableName)
	s.step = uint64(max(step, -step)) //nolint:gosec // it is positive
	if !f.Cycle {
		return fmt.Sprintf("ALTER SEQUENCE %s START %d", name, f.turn(s.onto(s.start, f.turn(offset))))
	}
	bound := "MINVALUE"
	if step < 0 {
		bound = "MAXVALUE"
	}
	return fmt.Sprintf("ALTER SEQUENCE %s %s %d START %[3]d", name, bound, f.turn(s.onto(f.series().first, f.turn(offset))))
}
