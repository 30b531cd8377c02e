package member

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// links plans the subscriptions between the node and its peers. Each is as it was before if that is known, and otherwise like
// other nodes' subscriptions to the same provider.
func (r *run) links(ctx context.Context) error {
	var err error
	for _, p := range r.peers {
		r.to[p], err = r.link(ctx, p, r.node)
		if err != nil {
			return err
		}
		r.back[p], err = r.link(ctx, r.node, p)
		if err != nil {
			return err
		}
	}
	return inOrder(ctx, r.readPublished, r.ownSlots)
}

// strangerSQL selects whether a slot with the name $1 exists that no subscription to this database could read.
const strangerSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_replication_slots
	WHERE slot_name = $1 AND (database, plugin) IS DISTINCT FROM (current_database(), 'pgoutput')))`

// ownSlots fails if a slot that the plan would replace is somebody else's. The names come from the old subscriptions,
// but hold for a whole server, and that may be a different one now.
func (r *run) ownSlots(ctx context.Context) (found error) {
	check := func(node, slot string) error {
		var stranger bool
		if err := r.Servers[node].JSON(ctx, &stranger, strangerSQL, slot); err != nil || !stranger {
			return err
		}
		return codes.New("no_room").On(node).Remedy("move its reader to a slot with another name, and drop it").
			Errorf("the mesh needs the name of replication slot %q, which is physical, "+
				"or belongs to another database or plugin", slot)
	}
	for _, p := range r.peers {
		found = Obstacles(found, check(p, r.to[p].Slot), check(r.node, r.back[p].Slot))
	}
	return found
}

// readPublished finds the tables that the source will send to the node.
func (r *run) readPublished(ctx context.Context) error {
	tables, err := r.Engine.Published(ctx, r.source, r.to[r.source].Publications)
	r.tables, r.journaled = withoutJournal(tables)
	if err == nil && len(r.tables) == 0 {
		err = codes.New("nothing_published").On(r.source).
			Remedyf("on %s: ALTER PUBLICATION ... ADD TABLE ..., then run the command again", r.source).
			Errorf("there is nothing to replicate to %s: publications %q on this node contain no tables",
				r.node, r.to[r.source].Publications)
	}
	return err
}

// link plans the subscription of the node to on the provider from. What its existing subscription does not supply comes from
// other nodes' subscriptions to that provider, or from the configuration file.
func (r *run) link(ctx context.Context, from, to string) (engine.Link, error) {
	name := topology.MeshSlotName(r.Servers[from].Database(), from, to)
	out := engine.Link{Name: name, Slot: name}
	own, known, err := r.Engine.LinkOf(ctx, to, from)
	if err != nil {
		return out, err
	}
	if known {
		out = own
		out.Slot = cmp.Or(out.Slot, name)
	}
	for _, name := range r.Config.Names() { // in a restore, also the nodes that are filled later
		if n, seen := r.seen.Node(name); known || name == from || name == to || seen && !n.Reachable {
			continue
		}
		l, ok, err := r.Engine.LinkOf(ctx, name, from)
		if err != nil {
			return out, err
		}
		known = ok
		if ok {
			out.ConnInfo, out.Publications, out.Owner, out.Options = l.ConnInfo, l.Publications, l.Owner, l.Options
		}
	}
	out.Owner, err = journal.OwnerOn(ctx, r.Servers[to], out.Owner)
	if err != nil {
		return out, err
	}
	if known && out.ConnInfo == "" && r.Fill.Connections[from] == "" {
		return out, codes.New("conninfo_unreadable").On(to).
			Remedyf("grant SELECT on that column, or run healer node %s with --connection NODE=CONNINFO for each node",
				string(r.Plan.Kind)).
			Errorf("cannot find the connection string for subscriptions to %s, "+
				"because Healer's role may not read pg_subscription.subconninfo", from)
	}
	if !known {
		n, _ := r.Config.Node(from)
		out.ConnInfo = n.DSN
		r.note("%s will connect to %s with the dsn from the configuration file; to change that: --connection %s=CONNINFO", to, from, from)
	}
	if c := r.Fill.Connections[from]; c != "" {
		out.ConnInfo = c
	}
	if len(out.Publications) == 0 {
		out.Publications = r.anyPublications()
	}
	if len(out.Publications) == 0 {
		return out, codes.New("no_subscription").On(to).
			Remedy("first create the subscriptions between the other nodes").
			Errorf("cannot tell which publications %s should subscribe to on %s: "+
				"Healer takes their names from the existing subscriptions, and has found none", to, from)
	}
	return out, nil
}

// rights checks the privileges before anything is copied. Without them the node could not be
// joined, or no change could be applied.
func (r *run) rights(ctx context.Context) error {
	tables := make([]topology.TableName, len(r.tables))
	for i, t := range r.tables {
		tables[i] = t.TableName
	}
	may := func(p engine.Pair, l engine.Link) error {
		if r.kept[p] {
			return r.Engine.Applies(ctx, []engine.Pair{p})
		}
		return r.Engine.MayJoin(ctx, p.To, l, tables)
	}
	// Check all nodes at once, so that the operator can fix everything before the next attempt.
	var own error
	var others []error
	for _, p := range r.peers {
		if own == nil {
			own = may(engine.Pair{From: p, To: r.node}, r.to[p])
		}
		others = append(others, may(engine.Pair{From: r.node, To: p}, r.back[p]))
	}
	return Obstacles(append(others, own, r.mayRecord(ctx))...)
}

// anyPublications returns the publications of some subscription between the survivors.
func (r *run) anyPublications() []string {
	for _, n := range r.others() {
		for _, s := range n.Subscriptions {
			if s.Provider != "" && len(s.Publications) > 0 {
				return s.Publications
			}
		}
	}
	return nil
}

const presentSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p')`

// present separates the tables that the node has from those that it lacks.
func (r *filling) present(ctx context.Context) (there, missing []topology.TableName, err error) {
	var all []topology.TableName
	if err := r.Servers[r.node].JSON(ctx, &all, presentSQL); err != nil {
		return nil, nil, err
	}
	for _, t := range r.tables {
		if slices.Contains(all, t.TableName) {
			there = append(there, t.TableName)
		} else {
			missing = append(missing, t.TableName)
		}
	}
	return there, missing, nil
}

// empty refuses a node with rows, unless --wipe was given or they are from an earlier run of the plan on the same server.
func (r *filling) empty(ctx context.Context) error {
	begun := slices.ContainsFunc(r.others(), func(n topology.NodeState) bool {
		bar, _ := n.BarOf(r.node)
		return bar.Reason == topology.BarRebuild && bar.Identity.SystemID == r.target().Identity.SystemID
	})
	if r.Fill.Wipe || begun {
		return nil
	}
	there, _, err := r.ownTables(ctx)
	if err != nil {
		return err
	}
	return r.withoutRows(ctx, there)
}

func (r *filling) withoutRows(ctx context.Context, tables []topology.TableName) error {
	hint := "use --wipe to empty the node, which loses the rows that only it has. Do not delete the rows yourself: the deletions may replicate"
	if r.Plan.Kind == planner.Add {
		hint = "a new node must be empty: check its DSN, or create its database again"
	}
	for _, t := range tables {
		var some bool
		if err := r.Servers[r.node].JSON(ctx, &some, "SELECT to_jsonb(EXISTS (SELECT FROM "+schema.QuoteTable(t)+"))"); err != nil {
			return err
		}
		if some {
			return codes.New("not_empty").On(r.node).Remedy(hint).
				Errorf("cannot copy the data from %s, because table %s is not empty", r.source, t)
		}
	}
	return nil
}

func names(tables []topology.TableName) string {
	var out []string
	for _, t := range tables {
		out = append(out, t.String())
	}
	return strings.Join(out, ", ")
}

// keptLinks finds out which existing subscriptions can be resumed. The others are recreated, which needs a connection string
// and more privileges. Subscriptions to the node are always recreated: agents remember by subscription OID how far the node's
// WAL had been applied, and would mistake its new writes for a rewind. With pglogical or Spock a new subscription gets the
// same ID, so nothing is remembered by ID there, and these can be resumed too.
func (r *readmission) keptLinks(ctx context.Context) error {
	r.kept = map[engine.Pair]bool{}
	all := true
	for _, p := range r.peers {
		for _, l := range []struct {
			engine.Pair
			into map[string]engine.Link
		}{{engine.Pair{From: p, To: r.node}, r.to}, {engine.Pair{From: r.node, To: p}, r.back}} {
			may, err := r.Engine.MayContinue(ctx, l.To, l.From)
			if err != nil {
				return err
			}
			may = may && (l.To == r.node || r.target().Engine != "")
			r.kept[l.Pair], all = may, all && may
			if !may {
				continue
			}
			l.into[p], _, err = r.Engine.LinkOf(ctx, l.To, l.From)
			if err != nil {
				return err
			}
		}
	}
	if !all {
		err := inOrder(ctx, r.connections, r.links)
		var fault *topology.Fault
		if errors.As(err, &fault) && fault.Code == engine.CodeUnsupported {
			fault.Err = errors.New("a subscription is missing, is still copying tables, or lacks a table of its provider")
			fault.Hint = "healer doctor and healer schema diff show which: correct that, and run the command again"
		}
		return err
	}
	tables, err := r.Engine.Replicas(ctx, r.node, r.source)
	r.tables, r.journaled = withoutJournal(tables)
	return err
}

// sends returns the publications of a node to which others subscribe.
func (r *readmission) sends(node string) (out []string) {
	for _, n := range r.seen.Nodes {
		if sub, reads := n.From(node); reads {
			out = append(out, sub.Publications...)
		}
	}
	if node == r.node {
		for _, l := range r.back {
			out = append(out, l.Publications...)
		}
	} else {
		out = append(out, r.to[node].Publications...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
