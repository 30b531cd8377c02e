package sequences

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/evidence"
	"healer/postgres"
	"healer/topology"
)

const (
	// rest limits the load on a primary with many sequences: after reading them, Watch pauses this many times as long as that
	// took, but no longer than fullEvery.
	rest = 30
	// fullEvery is how often Watch reads the values that seldom change: those of the node's own sequences and, if the primary has
	// many sequences, those whose is_called is false.
	fullEvery = 30 * time.Second
	// columnsEvery is how often Watch looks for new columns and indexes while the sequences' definitions are unchanged.
	columnsEvery = 5 * time.Minute
)

// Follower tracks the primary's sequences, so that its node can continue them when it becomes the primary. It is safe for
// concurrent use.
type Follower struct {
	node    string
	servers map[string]*postgres.Server
	// sole is set if clients write only to the primary.
	sole bool
	// history opens the node's recent WAL; it may be nil.
	history evidence.OpenLog

	// mu is not held while Watch waits for the primary's answer: the primary may be lost, and TakeOver must not wait for it.
	mu sync.Mutex
	// turn is incremented by each poll of Watch and each call of TakeOver. Watch drops an answer if turn has changed meanwhile.
	turn uint64
	// own holds this node's sequences. primary holds those of the last primary that Watch has reached, or is nil if there was
	// none.
	own, primary *gauge
	// columns lists the columns that each of this node's sequences fills. They were read at columnsAt, when own.sign was
	// columnsSign.
	columns     map[topology.TableName][]column
	columnsAt   time.Time
	columnsSign string
}

// NewFollower returns the Follower for a node. With onlyPrimaryWrites, Watch copies the values of the primary's sequences to the
// node, so that they survive a restart of the agent. Otherwise clients may be using the node's sequences, and only TakeOver sets
// them.
func NewFollower(node string, servers map[string]*postgres.Server, onlyPrimaryWrites bool) *Follower {
	return &Follower{node: node, servers: servers, sole: onlyPrimaryWrites, own: &gauge{server: servers[node]}}
}

// Watch reads the current values of the primary's sequences. Call it about once a second; if there are so many sequences that
// this would load the primary, some calls do nothing. It writes nothing while the sequences do not change.
func (f *Follower) Watch(ctx context.Context, primary string) error {
	if primary == f.node {
		return nil
	}
	g, r, turn, err := f.question(primary)
	if r == nil {
		return err
	}
	if err := r.ask(ctx, g.server); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if turn != f.turn {
		return nil
	}
	return f.take(ctx, g, r)
}

// question prepares Watch's next poll of the primary. The reading is nil if it is too soon for another poll.
func (f *Follower) question(primary string) (*gauge, *reading, uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	g, err := f.gaugeOf(primary)
	if err != nil || g.many() && time.Since(g.at) < min(rest*g.cost, fullEvery) {
		return nil, nil, 0, err
	}
	f.turn++
	return g, g.question(!g.many() || time.Since(g.fullAt) > fullEvery), f.turn, nil
}

// take acts on the sequence values that were just read from the primary.
func (f *Follower) take(ctx context.Context, g *gauge, r *reading) (err error) {
	redefined := r.defined.Sign != g.sign
	g.take(r)
	f.turnTo(g)
	if redefined || time.Since(f.own.fullAt) > fullEvery || !g.many() && f.lacksOneOf(g) {
		if err := f.own.read(ctx); err != nil {
			return err
		}
	}
	if f.sole {
		err = errors.Join(f.redefine(ctx, g), f.mirror(ctx, g))
	}
	// Read the columns and ranges now, so that they do not delay TakeOver.
	if err := f.readColumns(ctx, columnsEvery); err != nil {
		return err
	}
	f.findSharing(ctx, g)
	return err
}

// gaugeOf returns a gauge for another node: the existing one if the node is the last known primary, otherwise a new one.
func (f *Follower) gaugeOf(node string) (*gauge, error) {
	s := f.servers[node]
	switch {
	case s == nil:
		return nil, fmt.Errorf("cannot read the sequences of %s, because no node of that name is configured", node)
	case f.primary != nil && f.primary.server == s:
		return f.primary, nil
	}
	return &gauge{server: s}, nil
}

// turnTo makes g the primary's gauge. If the primary has changed, the sequences' rates are carried over, because clients will use
// the new primary's sequences as fast as they used the old one's.
func (f *Follower) turnTo(g *gauge) {
	if f.primary != nil && f.primary != g {
		for name, d := range g.all {
			if was := f.primary.all[name]; was != nil {
				d.rate = was.rate
			}
		}
	}
	f.primary = g
}

// lacksOneOf reports whether g has a sequence that this node lacks. A migration may be about to create it here.
func (f *Follower) lacksOneOf(g *gauge) bool {
	for name := range g.all {
		if f.own.all[name] == nil {
			return true
		}
	}
	return false
}

// mirror sets this node's sequences to the values that they have on the primary.
func (f *Follower) mirror(ctx context.Context, g *gauge) error {
	var moves []move
	for name, own := range f.own.all {
		if theirs := g.all[name]; own.Writable && !own.readAt.IsZero() && g.fresh(theirs) {
			if m := f.follow(stay(own), theirs); m.moves() {
				moves = append(moves, m)
			}
			theirs.wentBack = false
		}
	}
	var failed error
	for i, err := range f.set(ctx, moves) {
		if m := moves[i]; err != nil {
			g.all[m.of.TableName].wentBack = m.to.series().next < m.of.series().next
			f.own.fullAt, failed = time.Time{}, err // the sequence may be gone
		}
	}
	return failed
}

// TakeOver advances the node's sequences past the values that its predecessors, the earlier primaries, have issued. The node must
// have applied their transactions, and must not accept clients yet.
//
// live names the predecessors that are still up and no longer have clients; one that does not respond is treated as lost.
// Sequences that cannot be set are listed in Result.Failed. An error means that the node itself cannot be read.
func (f *Follower) TakeOver(ctx context.Context, live, lost []string) (Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.turn++
	return (&handover{Follower: f, lost: len(lost)}).run(ctx, live)
}

func (h *handover) run(ctx context.Context, live []string) (Result, error) {
	if err := h.read(ctx, live); err != nil {
		return h.out, err
	}
	moves, err := h.plan(ctx)
	if err != nil {
		return h.out, err
	}
	errs := make([]error, len(moves))
	if !h.dryRun {
		errs = h.set(ctx, moves)
	}
	for i, err := range errs {
		if m := moves[i]; err != nil {
			h.fail(m.of, "was not set: %v", err)
		} else {
			h.out.Set = append(h.out.Set, Set{m.of.String(), m.to.Next})
		}
	}
	// The node's clients are about to advance its sequences, so the cached values must be read again.
	h.own.fullAt = time.Time{}
	return h.out, ctx.Err()
}

// handover holds the state of one call of TakeOver or followPeers.
type handover struct {
	*Follower
	live []*gauge
	// lost is how many predecessors cannot be read.
	lost int
	// spare is how many extra increments a sequence skips when it is advanced to a live node's value.
	spare uint64
	// peers is set if the live nodes are ordinary peers, not earlier primaries. No margin is then estimated for a node that
	// cannot be read.
	peers  bool
	dryRun bool
	out    Result
}

func (h *handover) fail(d *dial, format string, args ...any) {
	h.out.Failed = append(h.out.Failed, d.String())
	h.note(d, format, args...)
}

func (h *handover) note(d *dial, format string, args ...any) {
	h.out.Notes = append(h.out.Notes, "sequence "+d.String()+" "+fmt.Sprintf(format, args...))
}

// read reads the sequences of the node and of its live predecessors concurrently.
func (h *handover) read(ctx context.Context, live []string) error {
	all := []*gauge{h.own}
	for _, node := range live {
		g, err := h.gaugeOf(node)
		if err != nil {
			return err
		}
		if node != h.node {
			all = append(all, g)
		}
	}
	errs := parallel.Errors(all, func(_ int, g *gauge) error {
		if g == h.own {
			return g.read(ctx)
		}
		soon, cancel := context.WithTimeout(ctx, peerWithin+time.Duration(len(g.all))*time.Millisecond)
		defer cancel()
		return g.read(soon)
	})
	for i, g := range all[1:] {
		if err := errs[i+1]; err != nil {
			h.lost++
			h.out.Unread = append(h.out.Unread, g.server.Name())
			h.out.Notes = append(h.out.Notes, fmt.Sprintf("the sequences of %s cannot be read: %v", g.server.Name(), err))
			continue
		}
		h.live = append(h.live, g)
	}
	return errs[0]
}

// plan returns the changes to make to the node's sequences, sorted by sequence name.
func (h *handover) plan(ctx context.Context) ([]move, error) {
	// If the columns cannot be read, rely on the safety margins alone: that is better than having no primary.
	if h.lost > 0 || !h.sole {
		if err := h.readColumns(ctx, 0); err != nil {
			h.out.Notes = append(h.out.Notes, fmt.Sprintf("cannot read which columns use sequences: %v", err))
		}
	}
	for _, g := range h.live {
		h.findSharing(ctx, g)
		// Copy sequence options only from the latest primary: those of an earlier one may be out of date.
		if !h.peers && (len(h.live) == 1 && h.lost == 0 || g == h.primary) {
			if err := h.redefine(ctx, g); err != nil {
				h.out.Notes = append(h.out.Notes, err.Error())
			}
		}
	}
	var moves []move
	var guesses []*guess
	for _, name := range slices.SortedFunc(maps.Keys(h.own.all), topology.TableName.Compare) {
		own := h.own.all[name]
		if !h.settable(own) {
			continue
		}
		m, unread := h.followLive(own)
		if s := m.to.series(); h.spare > 0 && m.moves() && !own.Cycle {
			m = m.onTo(ahead(s.next, min(h.spare, s.left(s.next)/marginsLeft), s.step, s.last))
		}
		if g := h.guessAt(m, unread); g != nil {
			guesses = append(guesses, g)
		} else {
			moves = append(moves, m)
		}
	}
	h.probe(ctx, guesses)
	h.recall(ctx, guesses)
	for _, g := range guesses {
		moves = append(moves, h.conclude(ctx, g))
	}
	slices.SortFunc(moves, func(a, b move) int { return a.of.Compare(b.of.TableName) })
	return slices.DeleteFunc(moves, func(m move) bool { return !m.moves() }), ctx.Err()
}

func (h *handover) settable(own *dial) bool {
	switch {
	case !own.Readable || !own.Writable:
		h.fail(own, "was not set, because role %s lacks a privilege; run on %s: %s", own.Role, h.node, own.grant())
	case !h.own.fresh(own):
		h.fail(own, "was not set, because another transaction has locked it on %s", h.node)
	default:
		return true
	}
	return false
}

// followLive returns the move that brings a sequence up to its values on the live predecessors, and the number of predecessors on
// which the sequence could not be read.
func (h *handover) followLive(own *dial) (m move, unread int) {
	m, unread = stay(own), h.lost
	for _, g := range h.live {
		switch theirs := g.all[own.TableName]; {
		case theirs == nil:
		case !g.fresh(theirs):
			unread++
			if !theirs.Readable {
				h.fail(own, "was advanced by an estimate, because role %s lacks a privilege; run on %s: %s", theirs.Role, g.server.Name(), theirs.grant())
			}
		case g == h.primary && (own.Cycle || h.sole && theirs.wentBack):
			// The sequence has cycled or was set back, so only the latest primary counts: higher values on earlier ones are
			// stale.
			m, theirs.wentBack = h.follow(stay(own), theirs), false
			return m, h.lost
		default:
			m = h.follow(m, theirs)
		}
	}
	return m, unread
}

// readColumns reads which columns this node's sequences fill. It does nothing unless the sequences' definitions have changed or
// the previous result is older than maxAge. A maxAge of 0 accepts a result of any age.
func (f *Follower) readColumns(ctx context.Context, maxAge time.Duration) error {
	if len(f.own.all) == 0 || f.columnsSign == f.own.sign && (maxAge == 0 || time.Since(f.columnsAt) < maxAge) {
		return nil
	}
	var all []*sequence
	if err := f.own.server.JSON(ctx, &all, catalogSQL); err != nil {
		return err
	}
	f.columns, f.columnsAt, f.columnsSign = map[topology.TableName][]column{}, time.Now(), f.own.sign
	for _, q := range all {
		f.columns[q.TableName] = q.Columns
	}
	return nil
}

// keys returns a reader for the values in use of one of this node's sequences. It looks only at indexed columns.
func (f *Follower) keys(own *dial) values {
	own.Columns = f.columns[own.TableName]
	return family{sequence: &own.sequence}.indexed(f.own.server)
}
