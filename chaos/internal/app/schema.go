package app

import (
	"fmt"
	"strings"
)

// Namespace is the schema with the application's tables.
const Namespace = "app"

// The tables. Every write has a token of its own, so a row shows who wrote it.
const (
	// product has rows that all nodes update. No client changes a price, so each must follow from its key.
	product = "product"
	// setting has rows that all nodes upsert.
	setting = "setting"
	// tag has rows that all nodes create if they find none, under serial keys. A vote refers to a tag,
	// and so does a label, whose key contains the reference.
	tag   = "tag"
	vote  = "vote"
	label = "label"
	// article is the table that releases change, review one that a release adds.
	article = "article"
	review  = "review"
)

const products = 400

// Schema returns the SQL that every node runs before anything is replicated.
func Schema() []string {
	return []string{
		`create schema app`,
		`create table app.product (id int primary key, token text not null, price int not null)`,
		`create table app.setting (name text primary key, token text not null)`,
		`create table app.tag (id bigserial primary key, slug text not null unique, owner text not null, made timestamptz not null default now())`,
		`create table app.vote (token text primary key, tag bigint not null references app.tag)`,
		`create index on app.vote (tag)`,
		`create table app.label (post int, tag bigint references app.tag, primary key (post, tag))`,
		`create table app.article (token text primary key, body varchar(60) not null, draft text default 'draft')`,
	}
}

// Stock is the SQL that one node runs, and all must have received, before the clients start.
func Stock() string {
	return fmt.Sprintf(`insert into app.product select i, '', i + 1 from generate_series(0, %d) i`, products-1)
}

// articleName finds the table article, whatever a release has called it.
const articleName = `select indrelid::regclass::text from pg_index i join pg_class c on c.oid = indexrelid
	where c.relname = 'article_pkey' and c.relnamespace = 'app'::regnamespace`

// release is a migration that runs in one transaction. They do not depend on each other.
type release struct {
	name string
	// sql has {article} for the table article.
	sql string
	// adds are parts of lines that the shape of every node has afterwards, removes of lines that none has.
	adds, removes []string
}

func (r release) on(table string) string { return strings.ReplaceAll(r.sql, "{article}", table) }

func releases() []release {
	return []release{
		{
			name: "a table with a serial key",
			sql: `create table app.review (id serial primary key, token text not null);
				insert into app.review (token) values ('` + seeded + `')`,
			adds: []string{"review.token text", "review_pkey"},
		},
		{
			name: "columns and an index",
			sql:  `alter table {article} add stars int not null default 0, add lot float8 default random(); create index article_stars on {article} (stars)`,
			adds: []string{".stars integer", ".lot double precision", "article_stars"},
		},
		{
			name: "a column with another name and a wider type",
			sql:  `alter table {article} rename body to content; alter table {article} alter content type text`,
			adds: []string{".content text"}, removes: []string{".body "},
		},
		{name: "a dropped column", sql: `alter table {article} drop draft`, removes: []string{".draft "}},
		{name: "a table with another name", sql: `alter table {article} rename to posting`, adds: []string{"posting.token"}, removes: []string{"article.token"}},
		{name: "prices in cents", sql: `alter table app.product alter price type bigint using price * 100`, adds: []string{"product.price bigint"}},
	}
}

// seeded is the token of the row that a release inserts itself.
const seeded = "seed"
