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
	"healer/postgres"
	"healer/topology"
)

const (
	// rest limits the load on a primary with many sequences: after reading them, Watch pauses this many times as long as that
	// took, but no longer than fullEvery.
	rest = 30
	// fullEvery is how often Watch reads what seldom changes, if there are many sequences.
	fullEvery = 30 * time.Second
	// columnsEvery is how often it looks for new columns and indexes of the same sequences.
	columnsEvery = 5 * time.Minute
)

// Follower lets a node's sequences go on where those of the primary have ended. It is safe for concurrent use.
type Follower struct {
	node    string
	servers map[string]*postgres.Server
	// sole is set if only the primary is written to.
	sole bool

	// mu is not held while Watch waits for the primary, which may be lost: TakeOver has no time for that.
	mu sync.Mutex
	// turn counts the questions of Watch and the calls of TakeOver. An answer that a later one has overtaken is dropped.
	turn uint64
	// primary holds the sequences as read from the last primary that Watch has reached; nil if there was none.
	own, primary *gauge
	// columns are those of the own sequences, as of columnsAt and the own gauge's columnsSign.
	columns     map[topology.TableName][]column
	columnsAt   time.Time
	columnsSign string
}

// NewFollower returns the follower for a node. With onlyPrimaryWrites, Watch moves the node's sequences along with the
// primary's, so that what it has read outlasts the agent. Otherwise they may be in use, and only TakeOver sets them.
func NewFollower(node string, servers map[string]*postgres.Server, onlyPrimaryWrites bool) *Follower {
	return &Follower{node: node, servers: servers, sole: onlyPrimaryWrites, own: &gauge{server: servers[node]}}
}

// Watch reads the current values of the primary's sequences. It is to be called about once a second, and skips its turn where
// there are so many that this would load the primary. It writes nothing while they are at rest.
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

// question returns what Watch is to ask the primary; nil if it is too soon.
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
	// TakeOver has no time for these.
	if err := f.readColumns(ctx, columnsEvery); err != nil {
		return err
	}
	f.findSharing(ctx, g)
	return err
}

// gaugeOf returns the gauge for another node, which is new unless that is the last primary.
func (f *Follower) gaugeOf(node string) (*gauge, error) {
	s := f.servers[node]
	switch {
	case s == nil:
		return nil, fmt.Errorf("there is no node %s", node)
	case f.primary != nil && f.primary.server == s:
		return f.primary, nil
	}
	return &gauge{server: s}, nil
}

// turnTo makes g the primary's gauge. The clients of a new primary draw as fast as they did before.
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

// lacksOneOf reports whether the node may be about to get one of these sequences from a deployment.
func (f *Follower) lacksOneOf(g *gauge) bool {
	for name := range g.all {
		if f.own.all[name] == nil {
			return true
		}
	}
	return false
}

// mirror moves the own sequences to where the primary's are.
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

// TakeOver sets the node's sequences beyond the numbers that its predecessors have given. The node must have their
// transactions, and not serve yet. Live predecessors have no clients any more: one that does not answer counts as
// lost. A sequence that cannot be set is in Result.Failed; an error means that the node itself cannot be read.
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
			h.fail(m.of, "is not set: %v", err)
		} else {
			h.out.Set = append(h.out.Set, Set{m.of.String(), m.to.Next})
		}
	}
	// The node's clients are about to move them.
	h.own.fullAt = time.Time{}
	return h.out, ctx.Err()
}

// handover is one call of TakeOver.
type handover struct {
	*Follower
	live []*gauge
	// lost is how many predecessors cannot be read.
	lost int
	// spare is how many steps a sequence goes beyond a live node that is further.
	spare uint64
	// peers is set if the live nodes are no predecessors: one that cannot be read is not guessed at.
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

// read reads the node and its live predecessors side by side.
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

// plan returns the moves, in the order of the sequences' names.
func (h *handover) plan(ctx context.Context) ([]move, error) {
	// Without the columns the margins alone have to do, which is better than no primary.
	if h.lost > 0 || !h.sole {
		if err := h.readColumns(ctx, 0); err != nil {
			h.out.Notes = append(h.out.Notes, fmt.Sprintf("the columns of sequences cannot be read: %v", err))
		}
	}
	for _, g := range h.live {
		h.findSharing(ctx, g)
		// The options of an earlier primary may be out of date.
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
	for _, g := range guesses {
		moves = append(moves, h.conclude(ctx, g))
	}
	slices.SortFunc(moves, func(a, b move) int { return a.of.Compare(b.of.TableName) })
	return slices.DeleteFunc(moves, func(m move) bool { return !m.moves() }), ctx.Err()
}

func (h *handover) settable(own *dial) bool {
	switch {
	case !own.Readable || !own.Writable:
		h.fail(own, "is not set: role %s lacks a privilege: on %s: %s", own.Role, h.node, own.grant())
	case !h.own.fresh(own):
		h.fail(own, "is not set: another transaction has locked it on %s", h.node)
	default:
		return true
	}
	return false
}

// followLive follows the live predecessors, and returns on how many predecessors the sequence could not be read.
func (h *handover) followLive(own *dial) (m move, unread int) {
	m, unread = stay(own), h.lost
	for _, g := range h.live {
		switch theirs := g.all[own.TableName]; {
		case theirs == nil:
		case !g.fresh(theirs):
			if unread++; !theirs.Readable {
				h.fail(own, "is set by a guess: role %s lacks a privilege: on %s: %s", theirs.Role, g.server.Name(), theirs.grant())
			}
		case g == h.primary && (own.Cycle || h.sole && theirs.wentBack):
			// Earlier primaries are further, and yet out of date.
			m, theirs.wentBack = h.follow(stay(own), theirs), false
			return m, h.lost
		default:
			m = h.follow(m, theirs)
		}
	}
	return m, unread
}

// readColumns finds the columns of the own sequences, if these have changed or the last time is longer ago than
// maxAge; 0 is for any age.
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

// keys are the values of an own sequence, as far as indexes have them.
func (f *Follower) keys(own *dial) values {
	own.Columns = f.columns[own.TableName]
	return family{sequence: &own.sequence}.indexed(f.own.server)
}
