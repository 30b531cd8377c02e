package member

import (
	"context"
	"errors"
	"slices"
	"strings"

	"healer/config"
	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/sequences"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
)

// refilling is the rebuild by which a Restore gives one node the schema and the rows of the restored one. Its mesh consists of that
// node and those that are filled already. The Restore has barred the node, and takes all nodes back together.
type refilling struct{ *replacing }

func newRefilling(f *filling) *refilling {
	r := &refilling{newReplacing(f)}
	r.among, r.stoppedToo, r.waiting.Nodes = nil, new(false), f.seen.Names()
	r.waiting.GiveUp = wait.Servers(f.Servers, r.waiting.Nodes)
	r.undo, r.redo = r.undoLater, r.keepSequences
	return r
}

// Handlers implements step.Workflow.
func (r *refilling) Handlers() map[planner.StepKind]executor.Handler {
	all := r.filling.Handlers()
	all[planner.StepCheck] = plain(func(ctx context.Context) error { return inOrder(ctx, r.replan, r.connections, r.links, r.rights) })
	all[planner.StepClear] = plain(r.dropSlots)
	all[planner.StepSchema] = plain(r.takeSchema)
	all[planner.StepRelease] = plain(r.markWhole)
	return all
}

// rehearse finds what would keep the node from being filled. It locks all of the node's tables for a moment.
func (r *refilling) rehearse(ctx context.Context) error {
	if err := inOrder(ctx, r.connections, r.links); err != nil {
		return err
	}
	return every(ctx, r.rights, r.rehearseReplacing)
}

const extensionsSQL = `SELECT coalesce(jsonb_agg(extname ORDER BY oid DESC), '[]') FROM pg_extension`

// laterExtensions returns the node's extensions that the source lacks.
func laterExtensions(ctx context.Context, node, source *postgres.Server) (later []string, _ error) {
	var theirs []string
	err := errors.Join(node.JSON(ctx, &later, extensionsSQL), source.JSON(ctx, &theirs, extensionsSQL))
	return slices.DeleteFunc(later, func(name string) bool { return slices.Contains(theirs, name) }), err
}

// publicSQL selects whether the schema public exists with the owner that a dump takes for granted.
const publicSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_namespace WHERE nspname = 'public' AND nspowner = 'pg_database_owner'::regrole))`

// undoLater returns what removes those changes since the backup that dropAllSQL leaves, and a dump does not overwrite.
func (r *refilling) undoLater(ctx context.Context) (parts []part, _ error) {
	node, source := r.Servers[r.node], r.Servers[r.source]
	var theirs, own bool
	later, err := laterExtensions(ctx, node, source)
	if err := errors.Join(err, source.JSON(ctx, &theirs, publicSQL), node.JSON(ctx, &own, publicSQL)); err != nil {
		return nil, err
	}
	var statements []string
	for _, name := range later {
		statements = append(statements, "DROP EXTENSION IF EXISTS "+postgres.Ident(name)+" CASCADE")
	}
	if theirs && !own {
		statements = append(statements, "CREATE SCHEMA IF NOT EXISTS public; ALTER SCHEMA public OWNER TO pg_database_owner; GRANT USAGE ON SCHEMA public TO PUBLIC")
	}
	for _, sql := range statements {
		parts = append(parts, part{sql: sql, fault: func(err error) error {
			return bySuperuser(r.node, err, "SET healer.record_ddl = off; BEGIN READ WRITE; "+sql+"; COMMIT")
		}})
	}
	return parts, nil
}

// keepSequences returns what gives the node its own numbers back. The dump has those of the source.
func (r *refilling) keepSequences(ctx context.Context) ([]part, error) {
	if r.Config.Writers == config.WritersPrimary {
		return nil, nil
	}
	all := r.Config.Names()
	kept, err := sequences.Keep(ctx, r.Servers[r.node], r.Servers[r.source], slices.Index(all, r.node)-slices.Index(all, r.source), len(all))
	if len(kept.Guessed) > 0 {
		r.note("these sequences belong to no column and no longer existed on %s, "+
			"so they may repeat values generated before the backup; advance them on that node: %s",
			r.node, strings.Join(kept.Guessed, ", "))
	}
	return []part{{sql: strings.Join(kept.SQL, ";\n"), dependent: true, fault: func(err error) error {
		return codes.New("schema_unmade").On(r.node).
			Errorf("the node's schema was not replaced with that of %s, because Healer could not preserve the current "+
				"values of the node's sequences: %s", r.source, serverMessage(err))
	}}}, err
}
