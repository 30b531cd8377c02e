package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/rules/partial"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// observeLimit limits one observation if its context has no deadline.
	observeLimit = 5 * time.Second
)

// Observe reads one node, limited by ctx and five seconds. It never fails: a node that
// cannot be read is not Reachable, and Problem says why.
func (e *Engine) Observe(ctx context.Context, node string) topology.NodeState {
	ctx, cancel := context.WithTimeout(ctx, observeLimit)
	defer cancel()
	state, err := e.observe(ctx, node)
	if err != nil {
		return topology.NodeState{Name: node, Problem: err.Error()}
	}
	return state
}

// ObserveAll reads all nodes in parallel, so it takes as long as the slowest one, and the subscriber of every slot is known
// afterwards. Nodes listed in lost are not read, because a vanished host would delay the recovery until the connection attempt
// times out. A node's Flushed is never older than the other nodes' progress. So if another node has applied more than Flushed,
// the node has lost that part of its WAL.
func (e *Engine) ObserveAll(ctx context.Context, lost ...string) topology.Observation {
	o := topology.Observation{Cluster: e.cluster, Nodes: make([]topology.NodeState, len(e.names))}
	var wg sync.WaitGroup
	for i, name := range e.names {
		if slices.Contains(lost, name) {
			o.Nodes[i] = topology.NodeState{Name: name, Problem: "not contacted, because it was declared lost"}
			continue
		}
		wg.Go(func() { o.Nodes[i] = e.Observe(ctx, name) })
	}
	wg.Wait()
	return e.completed(ctx, o)
}

// completed adds the information that can only be derived from the states of all nodes together.
func (e *Engine) completed(ctx context.Context, o topology.Observation) topology.Observation {
	for _, n := range o.Nodes {
		if n.Reachable {
			e.classify(n.Name, n.Slots)
		}
	}
	e.correctEmptyNodes(o)
	partial.HideVoidMarks(o)
	e.readEnds(ctx, o)
	return o
}

// readEnds reads the flush LSN again, after all nodes have been read, for nodes to which Healer has disabled the subscriptions,
// or whose WAL appears to end before what others have applied. Nodes keep writing and replicating during an observation, so with
// a flush LSN read too early, a node would appear to have lost WAL that it had sent. A node for which this read fails counts as
// unreachable.
func (e *Engine) readEnds(ctx context.Context, o topology.Observation) {
	var again []int
	for i, n := range o.Nodes {
		stale := func(by topology.NodeState) bool {
			_, fenced := by.FenceOf(n.Name)
			sub, reads := by.From(n.Name)
			return fenced || (reads && sub.Progress > n.Flushed)
		}
		if n.Reachable && !n.InRecovery && slices.ContainsFunc(o.Nodes, stale) {
			again = append(again, i)
		}
	}
	var wg sync.WaitGroup
	for _, i := range again {
		wg.Go(func() {
			n := &o.Nodes[i]
			end, err := e.LogEnd(ctx, *n)
			if err != nil {
				*n = topology.NodeState{Name: n.Name, Problem: err.Error()}
				return
			}
			n.Flushed = end
		})
	}
	wg.Wait()
}

// LogEnd reads the WAL flush LSN of an observed node. It fails if the server has been restarted since the observation.
func (e *Engine) LogEnd(ctx context.Context, n topology.NodeState) (topology.LSN, error) {
	ctx, cancel := context.WithTimeout(ctx, observeLimit)
	defer cancel()
	s, err := e.server(n.Name)
	if err != nil {
		return 0, err
	}
	var now struct {
		StartedAt int64        `json:"started_at"`
		Flushed   topology.LSN `json:"flushed"`
	}
	err = s.JSON(ctx, &now, `SELECT jsonb_build_object('started_at', `+startedAtSQL+`, 'flushed', pg_current_wal_flush_lsn())`)
	if err == nil && now.StartedAt != n.Identity.StartedAt {
		err = fmt.Errorf("%s: the server restarted while Healer was reading its state", n.Name)
	}
	return now.Flushed, err
}

// MemoryOf returns what must be remembered about an observed node. For an unreachable node, the result is empty.
func MemoryOf(n topology.NodeState) topology.Memory {
	m := topology.Memory{Identity: n.Identity, Flushed: n.Flushed, Confirmed: make(map[string]topology.LSN)}
	for _, s := range n.Slots {
		if s.Kind == topology.SlotMesh {
			m.Confirmed[s.To] = max(m.Confirmed[s.To], s.Confirmed)
		}
	}
	return m
}

func (e *Engine) observe(ctx context.Context, node string) (topology.NodeState, error) {
	s, err := e.server(node)
	if err != nil {
		return topology.NodeState{}, err
	}
	b, readCatalog, err := e.readNode(ctx, s)
	if err != nil {
		return topology.NodeState{}, err
	}
	n := topology.NodeState{
		Name: node, Database: s.Database(), Reachable: true, Identity: b.identity(), Version: b.Version,
		InRecovery: b.InRecovery, Flushed: b.Flushed, Checkpoint: b.Checkpoint, Clock: b.clock(), StandbyNames: b.StandbyNames, FlushesOften: b.FlushesOften,
	}
	pooled, err := e.pooler(ctx, s, b.StartedAt)
	if err != nil {
		return topology.NodeState{}, err
	}
	t := nodeDialect{e.choose(b), b.grants(), b.Version}
	if t.Extension() != "" {
		n.Engine = t.Name()
	}
	if unfit := t.unsupported(b); unfit != nil {
		n.Findings = []topology.Finding{*unfit}
		return n, nil
	}
	e.mu.Lock()
	e.nodeDialects[node] = t
	e.mu.Unlock()
	c, err := readCatalog(t)
	if err != nil {
		if !t.catalogsDiffer(err) {
			return topology.NodeState{}, err
		}
		n.Findings = []topology.Finding{t.unknownCatalogs(ctx, s, err)}
		return n, nil
	}
	n.Fences, n.Gaps = marksOf(s.Database(), c)
	n.Bars, n.Owed = bars(s.Database(), c.Marks), pendingComparisons(s.Database(), c.Marks)
	n.Proven, n.Duplicates = proven(s.Database(), node, c.Marks), duplicatesAmong(s.Database(), c.Marks)
	n.Terms = term.RecordsAmong(s.Database(), c.Marks)
	e.providers.learn(ctx, node, c.Subscriptions, n.Fences)
	n.Subscriptions = e.exported(t, node, s.Database(), c.Subscriptions, c.Marks)
	e.recordFeeds(node, n.Subscriptions)
	n.Slots, n.Receivers = c.Slots, c.Receivers
	e.classify(node, n.Slots)
	e.recordConfirmed(node, n.Slots)
	surveyed, err := t.survey(ctx, s)
	if err != nil {
		return topology.NodeState{}, err
	}
	n.Findings = append(findings(t, b, c, n, len(e.names)-1), surveyed...)
	if pooled {
		n.Findings = slices.Insert(n.Findings, 0, poolerFinding(s))
		return n, nil // reading the timeline history needs a replication connection, which a pooler lacks
	}
	forks, err := e.history(ctx, s, n.Identity)
	if err != nil {
		n.Findings = append(n.Findings, historyFinding(n.Identity.Timeline, err))
	}
	n.Forks = forks
	e.keepBaseline(t, n, c)
	return n, nil
}

// readNode reads a node's base, and returns a function that reads its catalog. The catalog query depends on the base, but is
// nearly always the same as last time. So the last one is sent along with the base query, to save a round trip.
func (e *Engine) readNode(ctx context.Context, s *postgres.Server) (b base, readCatalog func(nodeDialect) (catalog, error), err error) {
	var sent string
	var answer catalog
	readCatalog = func(t nodeDialect) (c catalog, err error) {
		if t.catalogSQL() == sent {
			return answer, nil
		}
		err = s.JSON(ctx, &c, t.catalogSQL())
		return c, err
	}
	if last, known := e.knownDialect(s); known {
		sent = last.catalogSQL()
		b, err = readBase(ctx, s, postgres.Query{SQL: sent, Into: &answer})
		if !refusesStatement(err) {
			return b, readCatalog, err
		}
	}
	sent = ""
	b, err = readBase(ctx, s)
	return b, readCatalog, err
}

// refusesStatement reports whether a statement failed because it refers to something that does not exist or
// that the role may not use.
func refusesStatement(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (strings.HasPrefix(pg.Code, "42") || pg.Code == "3F000" || pg.Code == "55000")
}

// exported converts subscriptions to those of package topology.
func (e *Engine) exported(d Dialect, node, database string, subs []Subscription, marks []string) []topology.Subscription {
	out := make([]topology.Subscription, len(subs))
	for i, s := range subs {
		out[i] = topology.Subscription{
			Name: s.Name, ID: s.ID, Provider: e.providers.of(node, s), Enabled: s.Enabled,
			Origin: s.Origin, Slot: s.Slot, Publications: s.Publications,
			Progress: s.Progress, Worker: s.State(d), Writer: s.Writer, Enable: d.Enable(s.Name), Halted: e.halted(node, s), Copied: s.Copied, Replayed: s.Replayed,
			Skipped: s.Skips || slices.ContainsFunc(marks, func(name string) bool {
				of, _, ok := mark.ParseSkipped(database, name)
				return ok && of == s.ID
			}),
		}
		out[i].Asked, out[i].SynchronousCommit = askedAt(database, s.ID, marks), s.SynchronousCommit
		out[i].Streams = s.Streams
		for _, name := range marks {
			if store, is := term.ParseStore(database, name); is && store.Subscription == s.ID {
				out[i].Stores = append(out[i].Stores, name)
			}
			if provider, is := term.ParseOvertaken(database, name); is && provider == out[i].Provider {
				out[i].Overtaken = append(out[i].Overtaken, name)
			}
		}
		if info, err := conninfo.ParseStored(s.ConnInfo); err == nil {
			out[i].Application = info.Get("application_name")
		}
		if m, ok := mark.FindTakeover(database, s.ID, marks); ok {
			out[i].Takeover, out[i].Provider, out[i].Halted = m.Takeover, m.Provider, false
		}
	}
	return out
}

// marksOf returns this database's records of subscriptions that Healer has disabled (fences) and of unfinished recoveries (gap
// marks). A fence's subscription is looked up by OID, because it may have been renamed. Its name is empty if it was dropped.
func marksOf(database string, c catalog) ([]topology.Fence, []topology.GapMark) {
	fences, gaps := []topology.Fence{}, []topology.GapMark{}
	for _, name := range c.Marks {
		if f, ok := mark.ParseFence(database, name); ok {
			for _, s := range c.Subscriptions {
				if s.ID == f.Subscription {
					f.Fence.Subscription = s.Name
				}
			}
			f.Fence.Made = c.Made[name]
			fences = append(fences, f.Fence)
		}
		if g, ok := mark.ParseGap(database, name); ok {
			gaps = append(gaps, g)
		}
	}
	return fences, gaps
}

// unsupported explains why the engine cannot be read on a server; nil if it can.
func (t nodeDialect) unsupported(b base) *topology.Finding {
	oldest, why := t.Oldest()
	switch {
	case b.Version < oldest:
		return new(codes.New("version").Unready(true).Remedyf("upgrade to PostgreSQL %d or newer", oldest/10000).
			Findingf("PostgreSQL %d is too old: %s PostgreSQL %d", b.Version/10000, why, oldest/10000))
	case t.Extension() != "" && !b.has(t.Extension()):
		return new(missingExtension(t))
	case t.Extension() != "" && !b.Super:
		return new(codes.New("engine_unread").Unready(true).Remedyf("ALTER ROLE %s SUPERUSER", postgres.Ident(b.Role)).
			Findingf("role %s is not a superuser, which %s requires", b.Role, t.Name()))
	}
	return nil
}

// catalogsDiffer reports whether a query failed because the extension's catalogs lack something that Healer expects.
func (t nodeDialect) catalogsDiffer(err error) bool {
	return t.Extension() != "" && postgres.Is(err, "42703", "42P01", "42883", "42804", "3F000")
}

// unknownCatalogs returns the finding for an extension whose catalogs Healer does not understand.
func (t nodeDialect) unknownCatalogs(ctx context.Context, s *postgres.Server, cause error) topology.Finding {
	version := "of an unknown version"
	_ = s.JSON(ctx, &version, `SELECT to_jsonb(extversion) FROM pg_extension WHERE extname = $1`, t.Extension())
	return codes.New("engine_unread").Unready(true).
		Remedy("use a version of it that docs/reference/engines.md lists, or a newer version of Healer").
		Findingf("Healer does not know the catalogs of extension %s %s: %v", t.Extension(), version, cause)
}

func historyFinding(timeline uint32, err error) topology.Finding {
	return codes.New("timeline_history").Unready(true).
		Findingf("the history of timeline %d cannot be read: %v", timeline, err)
}

// Slots returns a node's logical slots with their kinds.
func (e *Engine) Slots(ctx context.Context, node string) ([]topology.Slot, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	slots, err := s.Slots(ctx)
	if err != nil {
		return nil, err
	}
	e.classify(node, slots)
	return slots, nil
}

// Gaps reads the records (gap marks) on a node that say which LSN ranges of lost nodes are being replayed there.
func (e *Engine) Gaps(ctx context.Context, node string) ([]topology.GapMark, error) {
	return withServer(e, node, func(s *postgres.Server) ([]topology.GapMark, error) { return s.Gaps(ctx) })
}

// withServer runs fn on a node's server.
func withServer[T any](e *Engine, node string, fn func(*postgres.Server) (T, error)) (T, error) {
	s, err := e.server(node)
	if err != nil {
		var zero T
		return zero, err
	}
	return fn(s)
}
