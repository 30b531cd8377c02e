package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/postgres/engine"
	"healer/postgres/native"
	"healer/topology"
)

// adding holds the state that only the plan for a new node needs.
type adding struct {
	// publishing has, by node, the statements for the publications that it lacks.
	publishing map[string][]string
	// allotting holds the statements that give the node's sequences their own series of numbers.
	allotting []string
	// crowded lists the sequences in which the peers first have to leave numbers free for the node.
	crowded []sequences.Collision
}

// newLinks plans the subscriptions between a new node and its peers, modelled on those between the peers.
func (r *filling) newLinks(ctx context.Context) (err error) {
	models := map[string]engine.Link{}
	for _, p := range r.peers {
		models[p], err = r.model(ctx, p)
		if err != nil {
			return err
		}
		r.to[p], err = r.linkLike(ctx, models[p], p, r.node)
		if err != nil {
			return err
		}
	}
	back := r.to[r.source]
	back.Owner = models[r.source].Owner
	for _, p := range r.peers {
		r.back[p], err = r.linkLike(ctx, back, r.node, p)
		if err != nil {
			return err
		}
	}
	return r.planPublications(ctx)
}

// model returns the link by which another peer subscribes to this one.
func (r *filling) model(ctx context.Context, peer string) (engine.Link, error) {
	other := slices.IndexFunc(r.peers, func(p string) bool { return p != peer })
	if other < 0 {
		return r.firstLink(ctx)
	}
	return r.link(ctx, peer, r.peers[other])
}

// firstLink returns the model link for a mesh that has only one server so far. Its connection string contains Healer's
// password, because the server cannot read Healer's files, and lets only a superuser's subscription connect without a
// password.
func (r *filling) firstLink(ctx context.Context) (engine.Link, error) {
	source, _ := r.Config.Node(r.source)
	dsn, err := conninfo.Parse(source.DSN)
	if err != nil {
		return engine.Link{}, fmt.Errorf("cannot use the dsn of node %s: %w", r.source, err)
	}
	role, password := r.Servers[r.source].Login(ctx)
	if password != "" && r.Fill.Connections[r.source] == "" {
		r.note("the subscriptions log in as %s and store its password, so update them when you change that password; to use another role: --connection NODE=CONNINFO", role)
	}
	owner, err := r.firstOwner(ctx)
	return engine.Link{
		ConnInfo: dsn.Without("passfile").With("user", role).With("password", password).String(), Publications: []string{firstPublication}, Owner: owner,
	}, err
}

// linkLike returns a link with the login and options of the model l. A link whose provider is the new node gets its address
// from the configuration file.
func (r *filling) linkLike(ctx context.Context, l engine.Link, from, to string) (_ engine.Link, err error) {
	l.Owner, err = journal.OwnerOn(ctx, r.Servers[to], l.Owner)
	if err != nil {
		return l, err
	}
	l.Name = topology.MeshSlotName(r.Servers[from].Database(), from, to)
	l.Slot = l.Name
	if given := r.Fill.Connections[from]; given != "" {
		l.ConnInfo = given
		return l, nil
	}
	info, err := conninfo.ParseStored(l.ConnInfo)
	if err == nil && from == r.node {
		n, _ := r.Config.Node(from)
		var dsn conninfo.Params
		dsn, err = conninfo.Parse(n.DSN)
		info = info.Peer(dsn, dsn.Host())
	}
	if err != nil {
		return l, fmt.Errorf("cannot build the connection string for subscriptions to %s: %w; give it with --connection %[1]s=CONNINFO", from, err)
	}
	l.ConnInfo = info.Without("application_name").String() // that names the model's subscriber
	return l, nil
}

// roomSQL lists the settings that are too low for new slots with the names $1 and new subscriptions with the names $2. Those that
// an earlier run of the plan has created are not counted twice. Before PostgreSQL 18, max_replication_slots also limits the
// replication origins. The launcher counts as a worker process.
const roomSQL = `SELECT coalesce(jsonb_agg(format('ALTER SYSTEM SET %s = %s;', name, need)), '[]') FROM
		(SELECT count(*) + cardinality($1::text[]) AS slots, count(active_pid) + cardinality($1::text[]) AS senders
			FROM pg_replication_slots WHERE slot_name <> ALL ($1::text[])) s,
		(SELECT count(subname) + cardinality($2::text[]) AS workers FROM pg_subscription WHERE subenabled AND subname <> ALL ($2::text[])) w,
		LATERAL (VALUES ('max_replication_slots', greatest(slots, workers)), ('max_wal_senders', senders), ('max_active_replication_origins', workers),
			('max_logical_replication_workers', workers), ('max_worker_processes', workers + 1)) v(name, need)
	WHERE current_setting(name, true)::int < need`

// room refuses servers whose settings do not allow the new links. Without a free worker, a subscription would just wait forever.
func (r *filling) room(ctx context.Context) (err error) {
	slots, subscriptions := map[string][]string{}, map[string][]string{}
	for _, p := range r.peers {
		slots[p], subscriptions[p] = []string{r.to[p].Slot}, []string{r.back[p].Name}
		slots[r.node], subscriptions[r.node] = append(slots[r.node], r.back[p].Slot), append(subscriptions[r.node], r.to[p].Name)
	}
	for _, n := range r.seen.Names() {
		var raise []string
		if err := r.Servers[n].JSON(ctx, &raise, roomSQL, slots[n], subscriptions[n]); err != nil {
			return err
		}
		if len(raise) > 0 {
			err = Obstacles(err, codes.New("no_room").On(n).
				Remedyf("run this on %s, and restart the server: %s", n, strings.Join(raise, " ")).
				Errorf("the server's replication settings are too low for the new slots and subscriptions"))
		}
	}
	return err
}

const encodingSQL = `SELECT to_jsonb(current_setting('server_encoding'))`

// suits refuses a database that has another encoding than the source, or holds another application's data.
func (r *filling) suits(ctx context.Context) error {
	var want, has string
	if err := errors.Join(r.Servers[r.source].JSON(ctx, &want, encodingSQL), r.Servers[r.node].JSON(ctx, &has, encodingSQL)); err != nil {
		return err
	}
	if has != want {
		return codes.New("encoding_differs").On(r.node).
			Remedyf("create the database again, with TEMPLATE template0 ENCODING %s", postgres.Literal(want)).
			Errorf("the database has encoding %s, but the database on %s has %s", has, r.source, want)
	}
	there, _, err := r.ownTables(ctx)
	if err != nil || len(there) > 0 {
		return err
	}
	others, err := r.userTables(ctx, r.node)
	if err != nil {
		return err
	}
	return r.withoutRows(ctx, others.names(func(userTable) bool { return true }))
}

// allot finds a free series of numbers for each of the node's sequences. It refuses if the peers leave none, unless the
// profile lets Healer change their sequences to make room.
func (r *filling) allot(ctx context.Context) error {
	if r.Config.Writers == config.WritersPrimary {
		return nil
	}
	r.note("clients may write to all nodes, so Healer gives each node its own sequence values by setting the increment to 10, " +
		"also for new sequences: ids that would be 4 and 5 in a lookup table become 21 and 31. If the application relies on such ids, " +
		"set `writers: primary` (docs/operating/sequences.md#with-one-writer)")
	got, err := sequences.Allot(ctx, r.sequenceJob())
	r.allotting = got.SQL
	if err != nil || len(got.Crowded) == 0 {
		return err
	}
	var crowded []string
	for _, c := range got.Crowded {
		crowded = append(crowded, c.Sequence)
	}
	why := fmt.Sprintf("these sequences would generate the same values on %s as on another node: %s", r.node, strings.Join(crowded, ", "))
	if r.Fill.SharedSequences {
		r.note("%s", why)
		return nil
	}
	if r.Config.Profile == config.HandsOff && r.crowded == nil {
		r.crowded = got.Crowded
		r.note("these sequences get a larger increment, so that each node generates different values: %s", strings.Join(crowded, ", "))
		return nil
	}
	return codes.New("sequence_shared").
		Remedyf("if only one node inserts rows, use --shared-sequences; otherwise change the sequences first:\n%s",
			strings.Join(sequences.Remedy(got.Crowded...), "\n")).
		Errorf("%s", why)
}

// protect creates the recovery slots between the node and its peers, if the agents keep such slots. The agents learn of the
// node only when they are reloaded, and without the slots the gap of a node that was lost before then could not be replayed.
func (r *filling) protect(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	pairs := r.unprotected()
	if len(pairs) == 0 {
		return nil
	}
	if err := r.makeRecoverySlots(ctx, pairs); err != nil {
		r.note("the replication slots that a later recovery of %s needs could not all be created now; the agents create the rest after you reload them. The cause: %v", r.node, err)
	}
	return ctx.Err()
}

func (r *filling) unprotected() []engine.Pair {
	if !slices.ContainsFunc(r.state(r.source).Slots, func(s topology.Slot) bool { return s.Kind == topology.SlotRecovery }) {
		return nil
	}
	return slices.DeleteFunc(r.pairs(), func(p engine.Pair) bool {
		_, kept := r.state(p.From).Slot(topology.SlotRecovery, p.To, "")
		return kept || p.From != r.node && p.To != r.node
	})
}

// makeRecoverySlots creates a seed slot for each pair, and promotes it to a recovery slot once the peer has flushed everything
// that was committed before the seed.
func (r *filling) makeRecoverySlots(ctx context.Context, pairs []engine.Pair) error {
	for _, p := range pairs {
		if _, err := r.Engine.EnsurePublication(ctx, p.From); err != nil {
			return err
		}
		if err := r.Engine.CreateSeed(ctx, p.From, p.To); err != nil {
			return err
		}
	}
	if err := r.barrier(ctx, r.pairs()); err != nil {
		return err
	}
	if err := r.observe(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(r.seen.Nodes, func(n topology.NodeState) bool { return len(n.Fences) > 0 }) {
		return errors.New("another node has failed while the replication slots were being created, and must rejoin first: see healer status") // the wait for replication has skipped it
	}
	for _, p := range pairs {
		if _, err := r.Engine.Flush(ctx, p.To); err != nil {
			return err
		}
		if err := r.Engine.Promote(ctx, p.From, p.To); err != nil {
			return err
		}
	}
	return nil
}

// Statement is SQL for one node.
type Statement struct {
	Node string `json:"node"`
	SQL  string `json:"sql"`
}

func (r *filling) statements() (out []Statement) {
	on := func(node string, all ...string) {
		for _, sql := range all {
			out = append(out, Statement{node, sql})
		}
	}
	link := func(from, to string, l engine.Link) {
		info, _ := conninfo.ParseStored(l.ConnInfo) // a string that cannot be parsed is not shown
		for _, key := range conninfo.Secrets() {
			if info.Get(key) != "" {
				info = info.With(key, "***")
			}
		}
		l.ConnInfo = info.String()
		create, _ := native.Dialect{}.Create(l) // fails only for an extension
		on(from, "SELECT pg_create_logical_replication_slot("+postgres.Literal(l.Slot)+", 'pgoutput')")
		on(to, create, native.Dialect{}.Enable(l.Name))
	}
	on(r.source, r.publishing[r.source]...)
	on(r.node, r.publishing[r.node]...)
	for _, p := range r.peers {
		link(p, r.node, r.to[p])
	}
	for _, p := range r.peers {
		link(r.node, p, r.back[p])
	}
	for _, c := range r.crowded {
		for _, p := range slices.Sorted(maps.Keys(c.SQL)) {
			on(p, c.SQL[p])
		}
	}
	on(r.node, r.allotting...)
	return out
}
