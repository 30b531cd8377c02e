package workload

import (
	"context"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// The tables of the shop: purchases with their lines.
const (
	purchase = "purchase"
	line     = "line"
)

// ShopSchema returns the SQL for the further tables that Rates.Shop needs. Their keys are serial, so born, the
// transaction that inserted a row, tells two rows with one number apart.
func ShopSchema() []string {
	return []string{
		`create table ` + Namespace + `.purchase (id bigserial primary key, born text not null, tx text not null)`,
		`create table ` + Namespace + `.line (id bigserial primary key, born text not null, tx text not null,
			parent bigint not null references ` + Namespace + `.purchase, parent_born text not null)`,
		`create index on ` + Namespace + `.line (parent)`,
	}
}

// Shop reports whether the clients need the tables of ShopSchema.
func (r Rates) Shop() bool { return r.Buy+r.Amend+r.Expire > 0 }

// ownSeries gives the node with that index serial numbers that no other one has.
func ownSeries(index, nodes int) (sql []string) {
	for _, table := range []string{purchase, line} {
		sql = append(sql, session.OwnSeries(Namespace+"."+table, index, nodes))
	}
	return sql
}

// Replication does not check foreign keys. So that a sound mesh makes no orphan, a node changes and deletes only its own
// purchases, and adds lines to those of others only if they stay for good.
const (
	own   = `starts_with(born, $1 || '/')`
	stays = `id % 7 = 0`
)

// buy inserts a purchase with its lines.
func (c *client) buy(ctx context.Context, t *transaction) error {
	ids, err := t.shop(ctx, history.Insert, purchase, `insert into `+Namespace+`.purchase (born, tx) values ($1, $1)`, t.ID)
	if err != nil {
		return err
	}
	return t.addLines(ctx, ids, 1+c.dice.IntN(3))
}

// amend adds a line to a recent purchase, and changes the purchase too if it is the node's own.
func (c *client) amend(ctx context.Context, t *transaction) error {
	ids, err := t.lock(ctx, own+` or `+stays+` order by id desc offset $2 limit 1`, c.dice.IntN(10))
	if err != nil {
		return err
	}
	if _, err := t.shop(ctx, history.Update, purchase, `update `+Namespace+`.purchase set tx = $3 where id = any($2) and `+own, t.Node, ids, t.ID); err != nil {
		return err
	}
	return t.addLines(ctx, ids, 1)
}

// expire purges the node's oldest purchases, with their lines.
func (c *client) expire(ctx context.Context, t *transaction) error {
	ids, err := t.lock(ctx, own+` and not `+stays+` order by id limit $2`, 1+c.dice.IntN(5))
	if err != nil {
		return err
	}
	if _, err := t.shop(ctx, history.Delete, line, `delete from `+Namespace+`.line where parent = any($1)`, ids); err != nil {
		return err
	}
	_, err = t.shop(ctx, history.Delete, purchase, `delete from `+Namespace+`.purchase where id = any($1)`, ids)
	return err
}

// lock chooses purchases: $1 is the node, $2 is n.
func (t *transaction) lock(ctx context.Context, which string, n int) ([]int64, error) {
	sql := `select id from ` + Namespace + `.purchase where ` + which + ` for update skip locked`
	return pgx.CollectRows(session.Query(ctx, t.conn, sql, t.Node, n), pgx.RowTo[int64])
}

func (t *transaction) addLines(ctx context.Context, to []int64, n int) error {
	_, err := t.shop(ctx, history.Insert, line, `insert into `+Namespace+`.line (born, tx, parent, parent_born)
		select $1, $1, id, born from `+Namespace+`.purchase, generate_series(1, $3::int) where id = any($2)`, t.ID, to, n)
	return err
}

// shop runs a statement, records the rows that it has written, and returns their numbers.
func (t *transaction) shop(ctx context.Context, kind history.OperationKind, table, sql string, args ...any) (ids []int64, err error) {
	family := map[string]string{purchase: "id", line: "parent"}[table]
	rows := session.Query(ctx, t.conn, sql+` returning id, id || '@' || born, `+family+`::text`, args...)
	var id int64
	o := history.Operation{Kind: kind, Table: table}
	_, err = pgx.ForEachRow(rows, []any{&id, &o.Key, &o.Family}, func() error {
		ids, t.Operations = append(ids, id), append(t.Operations, o)
		return nil
	})
	return ids, err
}
