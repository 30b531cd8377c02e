package linkheal

import (
	"context"
	"errors"
	"slices"

	"healer/executor"
	"healer/internal/data/carry/replay"
	"healer/internal/data/unique/duplicate"
	"healer/internal/rules/runend"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what the healing of links needs of the mesh. *engine.Engine satisfies it.
type Engine interface {
	step.Marker
	Barrier(ctx context.Context, pairs []engine.Pair) error
	TakeOver(ctx context.Context, node string, sub topology.Subscription, cause topology.CauseKind) (topology.Takeover, error)
	HandBack(ctx context.Context, node string, sub topology.Subscription) error
	Replayable(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error)
	Tables(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	Flush(ctx context.Context, node string) (topology.LSN, error)
	Duplicates(ctx context.Context, node string) ([]topology.Duplicate, error)
	MarkDuplicates(ctx context.Context, node string, made, removed []topology.Duplicate) error
	MarkAsked(ctx context.Context, node string, sub topology.Subscription, at topology.LSN) error
	Format(ctx context.Context, source, target, lost string) (engine.Format, error)
}

// Stopped is a link that delivers nothing, with its subscription on To.
type Stopped struct {
	engine.Pair
	Subscription string
}

// Options say how duplicates are resolved.
type Options struct {
	// Nodes lists the nodes whose rows count as evidence and are compared afterwards.
	Nodes []string
	// Keep names the node whose rows are kept, in Tables or, if that is empty, in all tables. If Keep is empty, the later row
	// is kept.
	Keep   string
	Tables []topology.TableName
	// Only, if not empty, is the one node whose links may be taken over.
	Only string
	// CompareLater records the rows on the servers for a later comparison instead of comparing them now, because some node will
	// receive its changes only after the caller continues.
	CompareLater bool
	// Migrated is set if the links stopped at a schema change that both ends have applied by now. Their changes are then
	// adapted to the current table definitions.
	Migrated bool
	// Dropping lists the tables and columns that the provider still has but is about to drop; see replay.Gap.
	Dropping []replay.Dropping
	// Converted lists, by provider, the columns whose values are read from its rows instead of its WAL.
	Converted map[string][]replay.Converted

	// diagnosed has the links as a plan found them.
	diagnosed topology.Flows
}

// cause is what the links are taken over for.
func (o Options) cause() topology.CauseKind {
	if o.Migrated {
		return topology.CauseSchema
	}
	return topology.CauseDuplicateKey
}

// adopts reports whether an attempt continues with a link that was taken over for that cause. An attempt for a migration also
// resolves duplicates, but not the other way round.
func (o Options) adopts(cause topology.CauseKind) bool {
	return cause == o.cause() || cause == topology.CauseDuplicateKey
}

func (o Options) rules(nodes *step.Nodes) duplicate.Rules {
	return duplicate.Rules{Policy: nodes.Conflicts, Keep: o.Keep, Tables: o.Tables, Copy: o.Only, Queues: o.Migrated, Migrated: o.Migrated}
}

// among removes the nodes to which Healer has disabled the others' subscriptions, whose changes have yet to arrive. If one of the
// links involves such a node, the node stays and the comparison is postponed.
func (o Options) among(nodes *step.Nodes, links []Stopped) Options {
	o.Nodes = nodes.Alive(o.Nodes)
	for _, name := range nodes.FencedOff(o.Nodes) {
		switch {
		case name == o.Only:
		case slices.ContainsFunc(links, func(l Stopped) bool { return l.From == name || l.To == name }):
			o.CompareLater = true
		default:
			o.Nodes = slices.DeleteFunc(o.Nodes, func(n string) bool { return n == name })
		}
	}
	return o
}

// Resolver finds and resolves the duplicates that stop links. It keeps nothing between calls.
type Resolver struct {
	nodes  *step.Nodes
	engine Engine
}

// NewResolver returns a Resolver, without querying any server.
func NewResolver(e Engine, nodes *step.Nodes) *Resolver { return &Resolver{nodes: nodes, engine: e} }

// Run is a run of a plan of kind planner.Link.
type Run struct {
	*Resolver
	// Keep names the node whose rows are kept when duplicates are resolved, in Tables or, if that is empty, in all tables; see
	// Options.
	Keep   string
	Tables []topology.TableName
}

// Handlers implements step.Workflow. The step has no check for being done already, because only applying the backlog shows
// whether a duplicate is left.
func (r Run) Handlers() map[planner.StepKind]executor.Handler {
	return map[planner.StepKind]executor.Handler{planner.StepSettle: r.nodes.WithSaved(r.settle)}
}

// Rules implements step.Workflow.
func (Run) Rules() step.Rules { return step.Rules{Retry: true, Deadlines: true} }

// Close implements step.Workflow. No session outlasts the step.
func (Run) Close(context.Context) error { return nil }

func (r Run) settle(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	res, late, err := r.resolve(ctx, stoppedOf(p), r.options(p))
	if late {
		return res, runend.ErrAlready
	}
	return res, err
}

func (r Run) options(p planner.Plan) Options {
	// After an error of the apply workers, another link may fail at the same transaction, and commits may be waiting for these.
	failed := len(p.Links) > 0 && p.Links[0].Cause.Kind == topology.CauseApplyError
	return Options{Nodes: p.Survivors, Keep: r.Keep, Tables: r.Tables, CompareLater: failed, diagnosed: p.Links}
}

func stoppedOf(p planner.Plan) []Stopped {
	links := make([]Stopped, len(p.Links))
	for i, f := range p.Links {
		links[i] = Stopped{engine.Pair{From: f.Provider, To: f.Subscriber}, f.Subscription}
	}
	return links
}

// Undecided reports whether err asks an operator to choose between two rows.
func Undecided(err error) bool {
	f, ok := errors.AsType[*topology.Fault](err)
	return ok && f.Code == "duplicate_undecided"
}
