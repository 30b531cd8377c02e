package fault

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// Application is the clients of a cluster, as their DBA knows them. A World that is also one can have
// chores: ordinary work on the clients' tables.
type Application interface {
	// Names returns the present names of Account or Item, and of its column with a number.
	Names(table string) (schema, name, column string)
	// Hold keeps the clients from writing Item, and waits until every node has what they wrote there.
	// Only laggard, if it is named, may lack writes of origin.
	Hold(ctx context.Context, origin, laggard string) error
	// Resume lets them write it again, under these names.
	Resume(name, column string)
	// Load copies many rows into Item, and Purge deletes many, in one transaction on the node.
	Load(ctx context.Context, node string) (rows int, err error)
	Purge(ctx context.Context, node string) (rows int, err error)
}

// The tables of an Application, by their first names.
const (
	Account = "account"
	Item    = "item"
)

// Chore reports whether the kind needs an Application.
func (k Kind) Chore() bool {
	e, _ := k.entry()
	return e.Needs == needsClients
}

// Reshapes reports whether PostgreSQL cannot apply, after a fault of the kind, what was written before it.
func (k Kind) Reshapes() bool { return k == TableRename || k == ColumnRename || k == ColumnDrop }

// chore is such work in progress.
type chore struct {
	*Active
	app                  Application
	schema, name, column string
}

func asChore(do func(*chore, context.Context) error) injection {
	clients := ability[Application]("there are no clients", "leave out workload.none")
	return having(clients, func(ctx context.Context, app Application, a *Active) error {
		c := &chore{Active: a, app: app}
		c.schema, c.name, c.column = app.Names(a.Fault.table())
		return do(c, ctx)
	})
}

// table returns the table of a chore.
func (f Fault) table() string {
	return cmp.Or(f.Table, Item)
}

func (c *chore) table() string { return identifier(c.schema) + "." + identifier(c.name) }

func (c *chore) alter(how string) string { return politely(`alter table ` + c.table() + ` ` + how) }

// attribute finds the column in the catalog.
func (c *chore) attribute() string {
	return `from pg_attribute where attrelid = ` + quote(c.table()) + `::regclass and attname = ` + quote(c.column)
}

// rewrite changes the type of the column, which gives every row the xmin of the migration.
func (c *chore) rewrite(ctx context.Context) error {
	to, err := anyNode(ctx, c.world, `select case atttypid when 'bigint'::regtype then 'integer' else 'bigint' end `+c.attribute())
	if err != nil {
		return moot(err)
	}
	column := `alter ` + identifier(c.column)
	all := []string{c.alter(column + ` type ` + to)}
	if c.Fault.Hidden { // the catalogs' rows of table, column and indexes get later xmins than the rows
		all = append(all, c.alter(`set (fillfactor = 95), `+column+` set statistics 50`), politely(`reindex table `+c.table()))
	}
	c.Rewritten = c.Fault.table()
	return c.roll(ctx, fmt.Sprintf("%s.%s became %s", c.name, c.column, to), all...)
}

func (c *chore) vacuumFull(ctx context.Context) error {
	return c.roll(ctx, c.name+" was compacted", `vacuum full `+c.table())
}

func (c *chore) vacuumFreeze(ctx context.Context) error {
	return c.roll(ctx, c.name+" was frozen", `vacuum freeze `+c.table())
}

func (c *chore) renameTable(ctx context.Context) error {
	to := c.name + "_new"
	return c.reshape(ctx, to, c.column, c.name+" became "+to, politely(`alter table if exists `+c.table()+` rename to `+identifier(to)))
}

func (c *chore) renameColumn(ctx context.Context) error {
	to := c.column + "_new"
	return c.reshape(ctx, c.name, to, c.name+"."+c.column+" became "+to, `do $$ begin if exists (select `+c.attribute()+`) then `+
		c.alter(`rename `+identifier(c.column)+` to `+identifier(to))+`; end if; end $$`)
}

func (c *chore) dropColumn(ctx context.Context) error {
	return c.reshape(ctx, c.name, c.column, c.name+".note was dropped", c.alter(`drop column if exists note`))
}

// clientsLimit is how long a DBA waits for the clients, or for their writes to arrive, before putting a chore off.
const clientsLimit = 3 * time.Second

// reshape makes a change in the only way that a mesh survives: nobody writes the table from before the
// first node has the change until the last has it. Afterwards table and column have these names.
func (c *chore) reshape(ctx context.Context, name, column, what, sql string) error {
	c.onHeal(func(context.Context) error { c.app.Resume(c.name, c.column); return nil })
	patient, cancel := context.WithTimeout(ctx, clientsLimit)
	defer cancel()
	if err := c.app.Hold(patient, c.Fault.Node, c.Fault.Peer); err != nil {
		return moot(err)
	}
	c.name, c.column = name, column
	return c.roll(ctx, what, sql)
}

func (c *chore) load(ctx context.Context) error { return c.bulk(ctx, c.app.Load, "loaded") }

func (c *chore) purge(ctx context.Context) error { return c.bulk(ctx, c.app.Purge, "deleted") }

func (c *chore) bulk(ctx context.Context, do func(context.Context, string) (int, error), done string) error {
	ctx, cancel := context.WithTimeout(ctx, clientsLimit)
	defer cancel()
	rows, err := do(ctx, c.Fault.Node)
	return c.prove(moot(err), "%d rows were %s", rows, done) // another fault may have the server or the table
}
