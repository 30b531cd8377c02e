package recovery_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

const shop = `
CREATE TABLE tags (id int PRIMARY KEY, slug text UNIQUE, above int REFERENCES tags, made timestamptz DEFAULT clock_timestamp());
CREATE TABLE tagged (post int, tag int REFERENCES tags, PRIMARY KEY (post, tag));
CREATE TABLE pins (id int PRIMARY KEY, post int, tag int, FOREIGN KEY (post, tag) REFERENCES tagged);
CREATE TABLE links (id int PRIMARY KEY, post int, tag int REFERENCES tags, UNIQUE (post, tag));
CREATE TABLE notes (id int PRIMARY KEY, link int REFERENCES links);
CREATE TABLE visits (tag int REFERENCES tags); ALTER TABLE visits REPLICA IDENTITY FULL;
CREATE TABLE names (name text PRIMARY KEY, node text); CREATE TABLE uses (id int PRIMARY KEY, name text REFERENCES names);
CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE, name text);
CREATE TABLE orders (id int PRIMARY KEY, u int REFERENCES users, number int, item text, UNIQUE (u, number));
CREATE TABLE profiles (u int PRIMARY KEY REFERENCES users, handle text UNIQUE); CREATE TABLE likes (id int PRIMARY KEY, u int REFERENCES profiles);
CREATE TABLE logins (id int PRIMARY KEY, mail text UNIQUE, name text);
CREATE TABLE brands (id int PRIMARY KEY, name text UNIQUE, code text UNIQUE); CREATE TABLE goods (id int PRIMARY KEY, code text REFERENCES brands (code))`

func newShop(t *testing.T) *lab {
	t.Helper()
	l := newLimitedLab(t, shop)
	file, err := os.ReadFile(l.file)
	l.Must(err)
	l.Must(os.WriteFile(l.file, append(file, "conflicts: {merge: [brands]}\n"...), 0o600))
	return l
}

// has checks the rows of tables on all nodes, each given as "table: rows".
func (l *lab) has(tables ...string) {
	l.Helper()
	l.CaughtUp()
	for _, one := range tables {
		table, want, _ := strings.Cut(one, ": ")
		for _, n := range l.Mesh.Names() {
			if got := l.Text(n, "SELECT coalesce(string_agg(r::text, '' ORDER BY r::text), '') FROM "+table+" r"); got != want {
				l.Errorf("%s on %s:\n got %s\nwant %s", table, n, got, want)
			}
		}
	}
}

func (l *lab) settled() {
	l.Helper()
	l.soonEverywhere("SELECT coalesce(string_agg(roname, ' '), '') FROM pg_replication_origin WHERE roname ~ '^healer:(link|owed|duplicate|asked)'", "")
}

const slugs = "(SELECT id, slug, above FROM tags)"

func TestDuplicatesAreMerged(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newShop(t)
	l.concurrently(
		`n1: INSERT INTO tags (id, slug, above) VALUES (1, 'sale', NULL), (10, 'shoes', 1); INSERT INTO tagged VALUES (1, 1), (2, 1), (3, 10);
			INSERT INTO pins VALUES (1, 1, 1), (2, 2, 1); INSERT INTO links VALUES (1, 1, 1); INSERT INTO notes VALUES (1, 1); INSERT INTO visits VALUES (1), (1);
			INSERT INTO names VALUES ('pg', 'n1'); INSERT INTO uses VALUES (1, 'pg'); INSERT INTO brands VALUES (1, 'acme', 'a'); INSERT INTO goods VALUES (1, 'a')`,
		`n2: INSERT INTO tags (id, slug, above) VALUES (2, 'sale', NULL), (20, 'shoes', 2); INSERT INTO tagged VALUES (1, 2);
			INSERT INTO links VALUES (2, 1, 2); INSERT INTO notes VALUES (2, 2);
			INSERT INTO names VALUES ('pg', 'n2'); INSERT INTO uses VALUES (2, 'pg'); INSERT INTO brands VALUES (2, 'acme', 'b'); INSERT INTO goods VALUES (2, 'b')`,
	)
	out := l.healer(0, "link heal --yes", "duplicates merged")
	l.settled()
	merged := []string{"tagged: (1,2)(2,2)(3,20)", "pins: (1,1,2)(2,2,2)", "links: (2,1,2)", "notes: (1,2)(2,2)", "visits: (2)(2)"}
	l.has(append(merged, slugs+": (2,sale,)(20,shoes,2)", "names: (pg,n2)", "uses: (1,pg)(2,pg)", "brands: (2,acme,b)", "goods: (1,b)(2,b)")...)

	// While the row that has stayed has the value, nothing can be taken back, and no child may get lost by trying.
	undo := "repairs undo " + regexp.MustCompile(`repairs show (\S+)`).FindStringSubmatch(out)[1] + " --reason merged"
	l.healer(1, undo)
	l.has(merged...)
	l.commit("n3: UPDATE tags SET slug = slug || '!'; UPDATE brands SET name = 'other'")
	l.healer(0, undo)
	l.has(slugs+": (1,sale,)(10,shoes,1)(2,sale!,)(20,shoes!,2)", "tagged: (1,1)(1,2)(2,1)(3,10)", "pins: (1,1,1)(2,2,1)", "links: (1,1,1)(2,1,2)",
		"notes: (1,1)(2,2)", "visits: (1)(1)", "goods: (1,a)(2,b)")
}

func TestQuestionsAboutDuplicates(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	shared := newShop(t)
	for _, c := range []struct {
		name string
		run  func(*lab)
	}{
		{"three rows", threeRows},
		{"one key", oneKey},
		{"questions", questions},
		{"children that differ", childrenThatDiffer},
	} {
		if !t.Run(c.name, func(t *testing.T) {
			l := &lab{Lab: shared.For(t), file: shared.file}
			c.run(l)
			l.settled()
			l.commit("n1: TRUNCATE tags, users CASCADE")
			l.CaughtUp()
		}) {
			return // its links may still be stopped
		}
	}
}

func threeRows(l *lab) {
	var all []string
	for _, n := range []string{"1", "2", "3"} {
		all = append(all, strings.ReplaceAll("n#: INSERT INTO tags VALUES (#, 'sale'); INSERT INTO tagged VALUES (0, #), (#, #)", "#", n))
	}
	l.concurrently(all...)
	l.healer(0, "link heal --yes")
	l.has(slugs+": (3,sale,)", "tagged: (0,3)(1,3)(2,3)(3,3)")
}

func oneKey(l *lab) {
	l.concurrently("n1: INSERT INTO users VALUES (1, 'a', 'first')", "n2: INSERT INTO users VALUES (1, 'a', 'second')")
	l.healer(0, "link heal --dry-run --show-values", "public.users (id)=(1):", "n1: 'first'", "n2: 'second'")
	l.healer(0, "link heal --yes")
	l.has("users: (1,a,second)")
}

func questions(l *lab) {
	l.commit("n3: INSERT INTO users VALUES (8, 'y'), (9, 'z')")
	l.concurrently(
		`n1: INSERT INTO users VALUES (1, 'a', 'n1'), (3, 'b', 'n1'), (5, 'c', 'n1'); INSERT INTO orders VALUES (1, 1, 1), (3, 3, 1);
			INSERT INTO profiles VALUES (1, 'one'), (8, 'same'); INSERT INTO likes VALUES (8, 8)`,
		`n2: INSERT INTO users VALUES (2, 'a', 'n2'), (4, 'b', 'n2'), (6, 'c', 'n2'); INSERT INTO orders VALUES (2, 2, 2), (4, 4, 2);
			INSERT INTO profiles VALUES (2, 'two'), (9, 'same'); INSERT INTO likes VALUES (9, 9)`,
	)
	// The profiles are equal but for their key, which says whose they are. User 5 has no children, and just goes.
	asked := []string{"(mail)=(a): you have to choose, because they differ in name", "(mail)=(b): you have", "(handle)=(same): you have to choose, because they differ in u"}
	l.healer(1, "link heal --yes", asked...)
	l.commit("n1: INSERT INTO users VALUES (7, 'd', 'n1'); UPDATE users SET name = 'later' WHERE id = 1; INSERT INTO orders VALUES (5, 1, 5)")
	l.has("(SELECT * FROM users WHERE id > 4): (6,c,n2)(7,d,n1)(8,y,)(9,z,)", "(SELECT id FROM orders): (1)(2)(3)(4)(5)")

	l.healer(1, "link heal --dry-run --show-values", "n1: 'later'", "n2: 'n2'")
	l.healer(1, "link heal --dry-run --show-values -o json", `"later"`)

	l.commit("n2: UPDATE users SET mail = 'e' WHERE id = 4")
	l.healer(1, "link heal --dry-run --keep n1 --table users", "(mail)=(a): the second stays, and gets", "they no longer collide", asked[2])
	l.healer(1, "link heal --yes --keep n1 --table users", asked[2])
	l.has("(SELECT * FROM users WHERE id < 5): (1,a,later)(3,b,n1)(4,e,n2)", "(SELECT id, u FROM orders): (1,1)(2,1)(3,3)(4,4)(5,1)",
		"(SELECT * FROM profiles WHERE u < 8): (1,one)")

	l.commit("n2: DELETE FROM likes WHERE u = 9; DELETE FROM profiles WHERE u = 9")
	l.healer(0, "link heal --yes")
	l.has("profiles: (1,one)(8,same)", "likes: (8,8)")
}

// childrenThatDiffer has two users with an order number 1 each: a merge would lose one of these.
func childrenThatDiffer(l *lab) {
	l.concurrently(
		"n1: INSERT INTO users VALUES (1, 'a'); INSERT INTO orders VALUES (1, 1, 1, 'hat')",
		"n2: INSERT INTO users VALUES (2, 'a'); INSERT INTO orders VALUES (2, 2, 1, 'shoe')",
	)
	const why = "two of its rows would have the same value of (u, number), and they differ in item"
	l.healer(1, "link heal --yes", why)
	l.healer(1, "link heal --keep n1 --dry-run", why)
	l.commit("n1: UPDATE orders SET number = 2 WHERE id = 1")
	l.CaughtUp()
	l.healer(0, "link heal --yes")
	l.has("users: (2,a,)", "orders: (1,2,2,hat)(2,2,1,shoe)")
}
