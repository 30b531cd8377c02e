package show

import (
	"fmt"
	"slices"

	"healer/internal/command/draw"
	"healer/topology"
)

// board is the state of the live view. It changes only through apply.
type board struct {
	title string
	nodes []string

	lives map[string]Life
	// progress is by node; cut is by from, then to.
	progress map[string]Progress
	cut      map[[2]string]bool
	rates    []Rate
	history  map[string][]float64
	steps    []Step
	plans    draw.Plans
	events   []Happened
	note     string
	result   *Result
	// final is true for the last frame, which stays above the result.
	final bool
	kill  *Killed
}

// sparks is how many rates are kept for each node.
const sparks = 24

// keptEvents is how many events are kept.
const keptEvents = 100

func newBoard(title string, nodes []string) *board {
	return &board{
		title: title, nodes: nodes, lives: map[string]Life{}, progress: map[string]Progress{},
		cut: map[[2]string]bool{}, history: map[string][]float64{},
	}
}

func (b *board) apply(u Update) {
	switch u := u.(type) {
	case Step:
		b.step(u)
	case Note:
		b.note = u.Text
	case Life:
		b.lives[u.Node] = u
	case Cut:
		b.cut[[2]string{u.From, u.To}] = !u.Whole
	case Killed:
		b.kill = &u
	case Progress:
		b.progress[u.Node] = u
	case Rates:
		b.rates = u.Nodes
		for _, r := range u.Nodes {
			b.history[r.Node] = draw.Tail(append(b.history[r.Node], r.PerSecond), sparks)
		}
	case Happened:
		b.events = draw.Tail(append(b.events, u), keptEvents)
		b.plans.Take(u.Event)
	case Result:
		b.result = &u
	}
}

// step replaces the step of the same name, so that each has one line.
func (b *board) step(s Step) {
	b.note = ""
	if i := slices.IndexFunc(b.steps, func(o Step) bool { return o.Name == s.Name }); i >= 0 {
		b.steps[i] = s
		return
	}
	b.steps = append(b.steps, s)
}

// cell is a node's progress for an origin.
type cell struct {
	lsn topology.LSN
	// missing is how many bytes of the origin's log this node lacks and another one has.
	missing uint64
	known   bool
	own     bool
	cut     bool
	fenced  bool
	// gone is true if the node's server is down: then what it lacks is no gap.
	gone bool
}

func (b *board) cell(node, origin string) cell {
	p := b.progress[node]
	if node == origin {
		return cell{lsn: p.Head, known: p.Head > 0, own: true}
	}
	at := p.Applied[origin]
	c := cell{
		lsn: at, known: at > 0,
		cut: b.cut[[2]string{origin, node}], fenced: slices.Contains(p.Fenced, origin),
		gone: !b.lives[node].Server,
	}
	if c.gone {
		return c
	}
	for _, n := range b.nodes {
		if n == node || n == origin {
			continue
		}
		if other := b.progress[n].Applied[origin]; other > at {
			c.missing = max(c.missing, uint64(other-at))
		}
	}
	return c
}

// shownGap is how far a node may be behind without being shown as such: nodes are read one after
// another, so there is always a small difference.
const shownGap = 64 << 10

func (c cell) text() string {
	switch {
	case !c.known:
		return "–"
	case c.missing >= shownGap:
		return fmt.Sprintf("−%s %s", size(c.missing), c.lsn)
	default:
		return c.lsn.String()
	}
}

func size(n uint64) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%.1fM", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%dk", n>>10)
}
