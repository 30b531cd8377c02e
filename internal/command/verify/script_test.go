package verify_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"healer/internal/build"
	"healer/internal/command/cli"
	"healer/internal/command/cli/clitest"
	"healer/internal/command/repairs"
	"healer/internal/command/verify"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

var shared pgtest.Shared

type tests struct{ m *testing.M }

func (t tests) Run() int { return shared.Run(t.m) }

func TestMain(m *testing.M) {
	testscript.Main(tests{m}, map[string]func(){"healer": func() { os.Exit(healer()) }})
}

// healer is the program with only this command, and those that undo its repairs.
func healer() int {
	check := func(dsn string) (string, error) {
		e, err := postgres.ParseEndpoint(dsn)
		return e.String(), err
	}
	return cli.App{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Environ: os.Environ(),
		Build: build.Read("v1"), CheckDSN: check, Commands: []*cobra.Command{verify.Command(check)}, RepairCommands: repairs.Commands(check),
	}.Run(context.Background(), os.Args[1:])
}

// schema is that of the mesh: tables that are replicated completely, without a key, empty or
// partly, and one that is not.
func schema() []string {
	return []string{
		`create table big (id int primary key, v text)`,
		`create table "Odd Name" ("The Key" text primary key, v int)`,
		`create table empty (id int primary key)`,
		`create table loose (v text)`, `alter table loose replica identity full`,
		`create schema other`, `create table other.part (id int primary key, v int)`,
		`create table alone (id int primary key)`,
	}
}

// TestScript runs the command against a mesh of three nodes. A script has the
// commands
//
//	sql NODE STATEMENT      run SQL
//	hidden NODE STATEMENT   run SQL that the mesh does not replicate
//	settle                  wait until all nodes have all
//	repair NAME             set $NAME to the repair that the last command has named
//	code N prog args...     want just that exit code
//
// and $DIR/cluster.yaml, the file of its mesh; dead.yaml has a node nobody serves, stop.yaml
// another policy.
func TestScript(t *testing.T) {
	t.Parallel()
	runScripts(t, "testdata/script")
}

func TestScriptVariants(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	runScripts(t, "testdata/variants")
}

func runScripts(t *testing.T, dir string) {
	t.Helper()
	pgtest.NeedsServers(t)
	clitest.Run(t, testscript.Params{
		Dir: dir, RequireExplicitExec: true, UpdateScripts: os.Getenv("UPDATE_SCRIPTS") != "",
		Setup: func(env *testscript.Env) error {
			name := filepath.Base(env.WorkDir)
			mesh := shared.Mesh(t, name, localpg.Options{
				Schema: schema(), Tables: []string{"big", `"Odd Name"`, "empty", "loose", "other.part"},
			})
			env.Values["mesh"] = mesh
			file := agenttest.Unattended(t, mesh).File()
			nobody := pgtest.Addr(t)
			dead, stop := file.With(func(a localcluster.Address) localcluster.Address {
				if a.Node == "n3" {
					a.DSN = "postgres://nobody@" + nobody + "/app"
				}
				return a
			}), file
			stop.Settings = "recovery: {conflicts: stop}"
			in := func(name string) string { return filepath.Join(env.WorkDir, name) }
			return errors.Join(file.Write(in("cluster.yaml")), dead.Write(in("dead.yaml")), stop.Write(in("stop.yaml")))
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"code": clitest.Code, "sql": sql(""), "settle": settle, "repair": repairID,
			// Changes with an origin are not forwarded.
			"hidden": sql(`set session_replication_role = replica;
				do $$ begin if pg_replication_origin_oid('test') is null then perform pg_replication_origin_create('test'); end if; end $$;
				select pg_replication_origin_session_setup('test');`),
		},
	})
}

func meshOf(ts *testscript.TestScript) *localpg.Mesh {
	m, ok := ts.Value("mesh").(*localpg.Mesh)
	if !ok {
		ts.Fatalf("no mesh")
	}
	return m
}

func sql(before string) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		if neg || len(args) != 2 {
			ts.Fatalf("usage: sql NODE STATEMENT")
		}
		ts.Check(meshOf(ts).Exec(context.Background(), args[0], before+args[1]))
	}
}

func settle(ts *testscript.TestScript, _ bool, _ []string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ts.Check(meshOf(ts).WaitCaughtUp(ctx))
}

func repairID(ts *testscript.TestScript, _ bool, args []string) {
	named := regexp.MustCompile(`saved on host \S+: healer repairs show (\S+)`).FindStringSubmatch(ts.ReadFile("stdout"))
	if named == nil {
		ts.Fatalf("no repair is named")
	}
	ts.Setenv(args[0], named[1])
}
