package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/sequences"
	"healer/internal/data/server/access"
	"healer/internal/mesh"
	"healer/internal/rules/restore"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// restorePoll is the pause between two looks at something that a restore waits for.
	restorePoll = 200 * time.Millisecond
	// undoLimit is the time limit for opening the nodes again after a restore has stopped before it replaced anything.
	undoLimit = time.Minute
)

// Restore takes a server that was restored from a backup as the truth, and refills all other nodes from it.
//
// Invariants:
//   - No client writes, and no agent runs a plan, from before the rows are saved until all nodes are equal.
//   - The restored server stays in recovery until no slot is left from which it could get a later change.
//   - Nothing is replaced before the servers record that the rows are saved. So a later run never saves a half-filled node.
type Restore struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	// Node is the restored node.
	Node string
	// Force accepts a server that does not look restored, or has received changes since.
	Force bool
	// SaveIn is the directory for the dumps of what is replaced; nothing is saved if it is empty.
	SaveIn string
	Choices
	// Say shows the progress.
	Say io.Writer
	// AgentsIdle reports whether no agent lets clients write or runs a plan any more.
	AgentsIdle func(context.Context) bool
	// Rebuild runs the plan that fills one node.
	Rebuild func(context.Context, planner.Trigger, planner.Plan, topology.Observation, Choices) (Report, error)

	seen   topology.Observation
	result Restored
}

// Restored is what a restore has done so far.
type Restored struct {
	// Saved are the dumps of what was replaced.
	Saved      []SavedNode `json:"saved,omitempty"`
	RowsCopied int64       `json:"rows_copied"`
	Notes      []string    `json:"notes,omitempty"`
}

// Run restores the mesh. It can be repeated after any failure.
func (r *Restore) Run(ctx context.Context) (Restored, error) {
	for _, node := range r.Config.Names() {
		unlock, err := Lock(ctx, r.Servers[node], r.LockWait)
		if err != nil {
			return r.result, err
		}
		defer unlock()
	}
	err := inOrder(ctx, r.observe, r.check)
	if err == nil && !r.filled() {
		err = r.replaceAll(ctx)
	}
	if err == nil {
		err = r.unfinished(r.reopen(ctx))
	}
	return r.result, err
}

func (r *Restore) replaceAll(ctx context.Context) error {
	if restore.Of(r.seen).Stage.Reached(restore.Saved) {
		if err := inOrder(ctx, r.dropStaleStages, r.closeOthers); err != nil {
			return r.unfinished(err)
		}
	} else if err := inOrder(ctx, r.closeOthers, r.rehearse, r.save); err != nil {
		return r.undo(ctx, err)
	}
	return r.unfinished(inOrder(ctx, r.record(restore.Saved), r.unlink, r.promote, r.prepareSource, r.refillAll, r.record(restore.Filled)))
}

// unfinished adds to an error what state the cluster is left in.
func (r *Restore) unfinished(err error) error {
	if err == nil {
		return nil
	}
	return Obstacles(err, codes.New(restore.Code).Remedy("fix that error, and run the command again").
		Errorf("the error above has stopped the restore half-way, and nodes may stay read-only until it is finished"))
}

func (r *Restore) say(format string, args ...any) { fmt.Fprintf(r.Say, format+"\n", args...) }

func (r *Restore) note(notes ...string) {
	for _, note := range notes {
		if !slices.Contains(r.result.Notes, note) {
			r.result.Notes = append(r.result.Notes, note)
		}
	}
}

func (r *Restore) observe(ctx context.Context) error {
	m := mesh.New(r.Engine, r.Servers)
	r.seen = m.Observe(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return m.Group(r.seen).Unreachable()
}

func (r *Restore) source() topology.NodeState {
	n, _ := r.seen.Node(r.Node)
	return n
}

func (r *Restore) others() []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(r.seen.Nodes), func(n topology.NodeState) bool { return n.Name == r.Node })
}

// writable are the nodes that can store a mark.
func (r *Restore) writable() []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(r.seen.Nodes), func(n topology.NodeState) bool { return n.InRecovery })
}

// await looks until done says so, within the limit for catching up.
func (r *Restore) await(ctx context.Context, what string, done func(context.Context) (bool, error)) error {
	limited, cancel := context.WithTimeout(ctx, r.CatchUp)
	defer cancel()
	for looks := 0; ; looks++ {
		if is, err := done(limited); is || err != nil {
			return err
		}
		if looks == int(2*time.Second/restorePoll) {
			r.say("waiting until %s", what)
		}
		if err := postgres.Pause(limited, restorePoll); err != nil {
			return fmt.Errorf("the restore gave up while waiting until %s (%w); --catch-up-limit sets how long it waits", what, err)
		}
	}
}

// closeOthers takes all nodes out of service.
func (r *Restore) closeOthers(ctx context.Context) error {
	r.say("blocking writes on all nodes")
	if err := r.record(restore.Begun)(ctx); err != nil {
		return err
	}
	err := r.await(ctx, "the agents have noticed the restore and finished their running plans (to stop one: healer recovery cancel ID)",
		func(ctx context.Context) (bool, error) {
			return r.AgentsIdle(ctx), nil
		})
	if err != nil {
		return err
	}
	if err := r.observe(ctx); err != nil {
		return err
	}
	for _, n := range r.others() {
		if err := r.close(ctx, n.Name); err != nil {
			return err
		}
	}
	return nil
}

// close makes a node read-only, and ends its clients' sessions, whose transactions could still commit or hold locks.
func (r *Restore) close(ctx context.Context, node string) error {
	n, _ := r.Config.Node(node)
	server := access.New(r.Servers[node], n.DSN)
	readOnly := server.Switch()
	defer readOnly.Close()
	if _, err := readOnly.ReadOnly(ctx); err != nil {
		login, _ := server.Login(ctx)
		return bySuperuser(node, err, fmt.Sprintf("GRANT ALTER SYSTEM ON PARAMETER default_transaction_read_only TO %[1]s; "+
			"GRANT EXECUTE ON FUNCTION pg_reload_conf() TO %[1]s", postgres.Ident(login)))
	}
	if _, err := server.EndSessions(ctx); err != nil {
		return err
	}
	return access.EndWriters(ctx, r.Servers[node], node)
}

// rehearse tries each node's new schema, while the restore can still be taken back.
func (r *Restore) rehearse(ctx context.Context) (found error) {
	for _, n := range r.others() {
		found = Obstacles(found, newRefilling(r.firstFilling(n.Name)).rehearse(ctx))
	}
	return found
}

func (r *Restore) refillChoices() Choices {
	c := r.Choices
	c.Locked, c.Fill.Restore, c.Fill.Wipe = true, true, true
	return c
}

// unlink stops all replication, and drops its slots, so that no transaction from before the restore can arrive anywhere.
func (r *Restore) unlink(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	for _, n := range r.writable() {
		if err := r.stopReading(ctx, n); err != nil {
			return err
		}
	}
	for _, n := range r.writable() {
		if err := r.dropSlots(ctx, n, func(s topology.Slot) bool { return s.Kind == topology.SlotMesh }); err != nil {
			return err
		}
	}
	return nil
}

// stopReading disables a node's subscriptions. They stay, because their successors get the same options.
func (r *Restore) stopReading(ctx context.Context, n topology.NodeState) error {
	for _, sub := range n.Subscriptions {
		// An agent applies its store once the subscription is fenced, and the store has the transactions since the backup.
		for _, store := range sub.Stores {
			if err := r.Engine.ForgetMark(ctx, n.Name, sub.Provider, store); err != nil {
				return err
			}
		}
		if provider, ofMesh := r.seen.Node(sub.Provider); ofMesh && sub.Enabled {
			if _, err := r.Engine.Fence(ctx, n.Name, sub, provider.Identity); err != nil {
				return err
			}
		}
	}
	return nil
}

// promote ends the recovery of the restored server, or waits for the operator to do so.
func (r *Restore) promote(ctx context.Context) error {
	if !r.source().InRecovery {
		return nil
	}
	r.say("%s: promoting the restored server", r.Node)
	s := r.Servers[r.Node]
	switch err := s.Exec(ctx, "SELECT pg_promote(wait => false)"); {
	case postgres.Is(err, "42501"): // insufficient_privilege
		r.say("%s: Healer's role may not promote the server. As a superuser on %[1]s, now run: SELECT pg_promote()", r.Node)
	case err != nil:
		return err
	}
	return r.await(ctx, r.Node+" is promoted", func(ctx context.Context) (done bool, err error) {
		err = s.JSON(ctx, &done, "SELECT to_jsonb(NOT pg_is_in_recovery())")
		return done, err
	})
}

// prepareSource rids all nodes of what Healer knew about the abandoned history, and makes the restored one fit to be copied.
func (r *Restore) prepareSource(ctx context.Context) error {
	closeSource := func(ctx context.Context) error { return r.close(ctx, r.Node) }
	return inOrder(ctx, r.observe, r.record(restore.Saved), closeSource, r.unlink, r.forgetHistory, r.advanceSource)
}

// advanceSource moves the restored node's sequences past the numbers that were given since the backup, which may be known outside
// the database, and past its own rows, which a follower's sequences lag behind. It also refreshes the materialized views: their
// rows cannot be copied, so only that makes them equal on all nodes.
func (r *Restore) advanceSource(ctx context.Context) error {
	f := r.firstFilling(r.others()[0].Name)
	if err := inOrder(ctx, f.links, f.nameUnreplicated); err != nil {
		return err
	}
	f.node, f.result.Notes = r.Node, nil
	job := f.sequenceJob()
	job.Peers = topology.Observation{Nodes: r.others()}.Names()
	if _, err := sequences.Protect(ctx, job); err != nil { // a sequence fails here if its table is gone from a peer
		return err
	}
	job.Peers = nil
	own, err := sequences.Protect(ctx, job)
	if err != nil {
		return err
	}
	err = f.refreshViews(ctx)
	r.note(slices.Concat(own.Notes, f.result.Notes)...)
	return err
}

// firstFilling returns the state of a run that would fill a node before all others. It is for reading and rehearsing.
func (r *Restore) firstFilling(first string) *filling {
	return &filling{run: newRun(nil, Options{
		Config: r.Config, Engine: r.Engine, Servers: r.Servers, Choices: r.refillChoices(),
		Plan:        planner.Plan{Kind: planner.Rebuild, Node: first, Source: r.Node, Survivors: []string{r.Node}},
		Observation: restore.Among(r.seen, []string{r.Node, first}),
	})}
}

// refillAll rebuilds the other nodes one by one, each as a node of the mesh that the earlier ones form.
func (r *Restore) refillAll(ctx context.Context) error {
	among := []string{r.Node}
	for _, n := range r.others() {
		if err := r.observe(ctx); err != nil {
			return err
		}
		among = append(among, n.Name)
		part := restore.Among(r.seen, among)
		t := planner.Trigger{
			Kind: planner.Rebuild, Node: n.Name, Incarnation: "restore " + time.Now().UTC().Format(time.RFC3339Nano),
			Asked: planner.Request{From: r.Node, Force: true}, // the node is not lost, so it has no recovery
		}
		p, refusal := planner.Make(t, part, Allowed(r.Config))
		if refusal != nil {
			return Refused(refusal)
		}
		done, err := r.Rebuild(ctx, t, p, part, r.refillChoices())
		r.result.RowsCopied += done.RowsCopied
		r.note(done.Notes...)
		if err != nil {
			return err
		}
	}
	return nil
}

// reopen takes all nodes back. Agents then elect a primary, and make the recovery slots.
func (r *Restore) reopen(ctx context.Context) error {
	r.say("allowing writes again")
	if err := inOrder(ctx, r.observe, r.forgetHistory); err != nil {
		return err
	}
	if err := r.Engine.MarkProven(ctx, r.Node, r.source().Identity); err != nil {
		return err
	}
	notLast := func(b topology.Bar) bool { return b.Reason != string(restore.Filled) }
	if err := errors.Join(r.openAll(ctx), r.dropBars(ctx, notLast)); err != nil {
		return err
	}
	return r.dropBars(ctx, func(topology.Bar) bool { return true })
}

// openAll reverses close, unless only the primary may be written: its agent opens that one.
func (r *Restore) openAll(ctx context.Context) (err error) {
	if r.Config.Writers == config.WritersPrimary {
		return nil
	}
	for _, n := range r.writable() {
		err = errors.Join(err, access.Release(ctx, r.Servers[n.Name]))
	}
	return err
}

// undo puts the nodes back into service after the given failure, before which nothing was replaced.
func (r *Restore) undo(ctx context.Context, failure error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoLimit)
	defer cancel()
	ofStage := func(b topology.Bar) bool {
		_, is := restore.StageOf(b)
		return is
	}
	unbar := func(ctx context.Context) error {
		return r.dropBars(ctx, func(b topology.Bar) bool { return b.Reason == topology.BarRebuild && !r.incomplete(b.Node) })
	}
	if err := inOrder(ctx, r.observe, r.openAll, unbar, func(ctx context.Context) error { return r.dropBars(ctx, ofStage) }); err != nil {
		return r.unfinished(Obstacles(failure, err))
	}
	r.say("no data was replaced, and writes are allowed again")
	return failure
}
