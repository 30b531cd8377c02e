package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"healer/planner"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/topology"
)

// dumper returns the pg_dump that will make the node's tables; "" if they exist.
func (r *filling) dumper(ctx context.Context) (string, error) {
	there, missing, err := r.present(ctx)
	switch {
	case err != nil || len(missing) == 0:
		return "", err
	case r.Fill.Prepared || len(there) > 0:
		return "", &topology.Fault{
			Code: "schema_missing", Node: r.node, Hint: "make the tables as they are on " + r.source + ", and run the command again",
			Err: errors.New("it has not " + names(missing)),
		}
	}
	return findDump(ctx, r.Fill.Bin, r.state(r.source).Version/10000)
}

func (r *filling) dumpable(ctx context.Context) error {
	_, err := r.dumper(ctx)
	return err
}

// schema creates the source's schema on the node, unless the tables exist.
func (r *filling) schema(ctx context.Context) error {
	if err := r.dumpSchema(ctx); err != nil {
		return err
	}
	if r.Plan.Kind == planner.Add {
		if err := r.publish(ctx); err != nil {
			return err
		}
	}
	for _, p := range r.peers {
		if _, err := r.Engine.Published(ctx, r.node, r.back[p].Publications); err != nil {
			return err
		}
	}
	return r.rights(ctx) // now that the tables exist
}

// dumpSchema runs pg_dump on the source, and its output on the node in one transaction.
func (r *filling) dumpSchema(ctx context.Context) error {
	program, err := r.dumper(ctx)
	if program == "" {
		return err
	}
	source, _ := r.Config.Node(r.source)
	dsn, err := conninfo.Parse(source.DSN)
	if err != nil {
		return fmt.Errorf("dsn of node %s: %w", r.source, err)
	}
	// The password must not be in the list of processes.
	password := dsn.Get("password")
	var out, said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, "--schema-only", "--no-subscriptions", "--dbname="+dsn.Without("password").String())
	cmd.Env = append(os.Environ(), "PGCONNECT_TIMEOUT=10")
	if password != "" {
		cmd.Env = append(cmd.Env, "PGPASSWORD="+password)
	}
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		return &topology.Fault{
			Code: "pg_dump", Node: r.source, Hint: "see that its role may read the schema, or make the tables by hand: --schema-prepared",
			Err: fmt.Errorf("pg_dump: %w: %w", err, LastLine(said.String())),
		}
	}
	conn, err := r.Servers[r.node].Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	// The node's agent may have made Healer's own publications already.
	script := "DROP PUBLICATION IF EXISTS healer, healer_inserts;\n" + plainSQL(out.String())
	err = postgres.Wrap(r.node, conn.Exec(ctx, script).Close())
	return bySuperuser(r.node, err, "load the output of pg_dump --schema-only --no-subscriptions from "+r.source)
}

// plainSQL removes psql's own commands: pg_dump writes \restrict and \unrestrict as a protection
// against malicious servers.
func plainSQL(script string) string {
	var b strings.Builder
	for line := range strings.Lines(script) {
		if !strings.HasPrefix(line, `\restrict `) && !strings.HasPrefix(line, `\unrestrict `) {
			b.WriteString(line)
		}
	}
	return b.String()
}

// findDump finds a pg_dump that is not older than the server.
func findDump(ctx context.Context, dir string, server int) (string, error) {
	fault := &topology.Fault{
		Code: "pg_dump", Hint: fmt.Sprintf("name the directory of one of version %d or newer with --pg-bin, or make the tables by hand: --schema-prepared", server),
	}
	name := "pg_dump"
	if dir != "" {
		name = filepath.Join(dir, name)
	}
	program, err := exec.LookPath(name)
	if err != nil {
		fault.Err = fmt.Errorf("the schema is to be made, and there is no pg_dump: %w", err)
		return "", fault
	}
	said, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		fault.Err = fmt.Errorf("%s --version: %w", program, err)
		return "", fault
	}
	m := regexp.MustCompile(`\) (\d+)`).FindSubmatch(said)
	if m == nil {
		fault.Err = fmt.Errorf("%s says of itself %q", program, bytes.TrimSpace(said))
		return "", fault
	}
	if major, err := strconv.Atoi(string(m[1])); err != nil || major < server {
		fault.Err = fmt.Errorf("%s is of version %s and cannot dump PostgreSQL %d", program, m[1], server)
		return "", fault
	}
	return program, nil
}
