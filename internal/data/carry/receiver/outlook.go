package receiver

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/migration/journal"
	"healer/internal/data/server/wal"
	"healer/postgres"
	"healer/topology"
)

// firstLocalOID is FirstGenbkiObjectId. From there on, a type's OID may differ between servers.
const firstLocalOID = 10000

// outlook predicts a node's tables: they are those in its catalogs, after the recorded statements that it has yet to run.
type outlook struct{ pending []effect }

type effect struct {
	journal.Effect
	// end is that of its transaction.
	end topology.LSN
}

// object is a table or a type that the node has.
type object struct {
	Name topology.TableName
	// Family is the table itself, and those from which it inherits.
	Family []topology.TableName
	// Types has the OID of each column's type. Required are the columns without which no row can be inserted.
	Types    map[string]uint32
	Required []string
}

// objectsSQL takes no lock on a table, which a migration may hold for long. Every table has a type of its name.
const objectsSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('name', to_jsonb(w),
	'family', (WITH RECURSIVE f(id) AS (SELECT typrelid UNION SELECT inhparent FROM pg_inherits JOIN f ON inhrelid = id)
		SELECT jsonb_agg(jsonb_build_object('schema', s.nspname, 'name', relname))
		FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace WHERE c.oid = ANY (ARRAY(TABLE f))),
	'types', types, 'required', required)), '[]')
FROM (SELECT DISTINCT * FROM unnest($1::text[], $2::text[])) w(schema, name)
JOIN pg_namespace n ON nspname = w.schema::name JOIN pg_type ON typnamespace = n.oid AND typname = w.name::name,
LATERAL (SELECT jsonb_object_agg(attname, atttypid::bigint) AS types,
		jsonb_agg(attname) FILTER (WHERE attnotnull AND NOT atthasdef AND attidentity = '') AS required
	FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped) columns`

type objects map[topology.TableName]*object

func readObjects(ctx context.Context, s *postgres.Server, wanted []topology.TableName) (objects, error) {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	var schemas, names []string
	for _, w := range wanted {
		schemas = append(schemas, w.Schema)
		names = append(names, w.Name)
	}
	var found []*object
	err := s.JSON(ctx, &found, objectsSQL, schemas, names)
	has := objects{}
	for _, o := range found {
		has[o.Name] = o
	}
	return has, err
}

// doubt says why the node may be unable to apply the next transaction; empty if nothing suggests that. The node's
// catalogs must be read after its progress, or a statement could be in neither them nor the pending ones.
func (o *outlook) doubt(ctx context.Context, s *postgres.Server, progress topology.LSN, tx transaction) (string, error) {
	o.pending = slices.DeleteFunc(o.pending, func(e effect) bool { return e.end <= progress })
	var needed, written []topology.TableName
	for _, st := range tx.statements {
		e := st.Effect()
		if e.Uncertain {
			return "only running it shows whether the node accepts " + st.String(), nil
		}
		needed = append(needed, slices.DeleteFunc(slices.Clone(e.Needs), o.brings)...)
		o.pending = append(o.pending, effect{e, tx.end})
	}
	for _, t := range tx.tables {
		written = append(written, t.Table)
	}
	has, err := readObjects(ctx, s, slices.Concat(needed, written))
	if err != nil {
		return "", err
	}
	for _, name := range needed {
		if has[name] == nil {
			return fmt.Sprintf("a migration needs %s, which the node lacks", name), nil
		}
	}
	for _, t := range tx.tables {
		if misfit := o.misfit(t, has[t.Table]); misfit != "" {
			return misfit + ", and no recorded migration changes that", nil
		}
	}
	return "", nil
}

func (o *outlook) brings(name topology.TableName) bool {
	return slices.ContainsFunc(o.pending, func(e effect) bool { return e.Brings(name) })
}

// misfit says what the node will lack for the rows of a table. have is nil if it has no such table now.
func (o *outlook) misfit(t *wal.Relation, have *object) string {
	isNew := o.brings(t.Table)
	if isNew {
		have = &object{}
	}
	if have == nil {
		return fmt.Sprintf("the node lacks the table %s", t.Table)
	}
	altered := false
	var changed []string
	for _, e := range o.pending {
		switch {
		case e.Brings(t.Table) && len(e.Columns) == 0: // as by a rename, whose record does not list the columns
			return ""
		case isNew || slices.Contains(have.Family, e.Table): // nothing tells from which tables a new one inherits
			altered = true
			changed = append(changed, e.Columns...)
		}
	}
	for _, c := range t.Columns {
		same := min(have.Types[c.Name], firstLocalOID) == min(c.Type, firstLocalOID)
		if !same && !slices.Contains(changed, c.Name) {
			return fmt.Sprintf("the node lacks the column %q of %s, or has it with another type", c.Name, t.Table)
		}
	}
	for _, name := range have.Required {
		if !altered && !slices.Contains(t.Names(), name) {
			return fmt.Sprintf("only the node has the column %q of %s, which needs a value", name, t.Table)
		}
	}
	return ""
}
