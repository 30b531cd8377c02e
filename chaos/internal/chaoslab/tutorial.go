package chaoslab

import (
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// The roles of docs/start/tutorial.md. Each has its name as its password.
const (
	healerRole = "healer"
	appRole    = "app"
)

// login returns the part of a connection string that names one of these roles; the superuser, if the lab lacks them.
func (o Options) login(role string) string {
	if !o.Tutorial {
		return "user=postgres"
	}
	return "user=" + role + " password=" + role
}

// AppURL returns the URL with which the application's role reaches a node. It needs Tutorial.
func (l *Lab) AppURL(node string) *url.URL {
	return &url.URL{
		Scheme: "postgres", User: url.UserPassword(appRole, appRole),
		Host: l.mesh.Node(node).Addr(), Path: "/" + l.mesh.Database(),
	}
}

// schema returns Schema, which with Tutorial the application's role runs.
func (o Options) schema() []string {
	if !o.Tutorial {
		return o.Schema
	}
	roles := []string{
		`create role app login password 'app'`,
		`create role healer login password 'healer'`,
		`alter database app owner to app`,
		`set role app`,
	}
	return slices.Concat(roles, o.Schema, []string{`reset role`})
}

// RefusalSchema returns what apply_refuse needs on every node: a table whose rows name the server that refuses them.
// The server takes such a row in a rebuild, which creates triggers after its copy.
func RefusalSchema() []string {
	return []string{
		`create table public.refused (id uuid primary key default gen_random_uuid(), port text not null)`,
		`create function public.refuse() returns trigger language plpgsql as $$ begin
			if new.port = current_setting('port') then
				raise 'refused by healer chaos';
			end if;
			return new;
		end $$`,
		`create trigger refuse before insert on public.refused for each row execute function public.refuse()`,
		`alter table public.refused enable replica trigger refuse`,
	}
}

// Only a superuser may publish all tables, so `healer node add` lists them.
const listTablesSQL = `do $$ declare
	mesh name := '` + localpg.Publication + `';
	tables text := string_agg(format('%I.%I', schemaname, tablename), ', ') from pg_tables where tableowner = 'app';
begin
	execute format('drop publication %1$I; create publication %1$I for table %2$s', mesh, tables);
	execute format('alter publication %I owner to healer', mesh);
end $$`

const ownSubscriptionsSQL = `do $$ declare s record; begin
	for s in select subname, replace(subconninfo, 'user=postgres', 'user=healer password=healer') as dsn
		from pg_subscription
	loop
		execute format('alter subscription %I connection %L', s.subname, s.dsn);
		execute format('alter subscription %I owner to healer', s.subname);
	end loop;
end $$`

// startTutorial leaves the mesh as `healer grants` and `healer node add` do. The latter cannot make it, because each
// subscription has to lead through a proxy of its own.
func (l *Lab) startTutorial(ctx context.Context) error {
	if !l.opts.Tutorial {
		return nil
	}
	path := filepath.Join(l.opts.Dir, "grants.yaml")
	file := l.cluster.File().With(func(a localcluster.Address) localcluster.Address {
		a.DSN += " " + l.opts.login(healerRole)
		return a
	})
	if err := file.Write(path); err != nil {
		return err
	}
	grants, err := l.output(ctx, "grants", "--config", path)
	if err != nil {
		return err
	}
	for _, sql := range []string{listTablesSQL, grants, ownSubscriptionsSQL} {
		if err := l.ExecAll(ctx, sql); err != nil {
			return fmt.Errorf("give the mesh to Healer's role: %w", err)
		}
	}
	return l.mesh.WaitStreaming(ctx)
}
