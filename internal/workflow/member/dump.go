package member

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres/conninfo"
	"healer/topology"
)

// dump is the source's schema as two scripts.
type dump struct {
	// beforeRows has tables and publications, afterRows indexes, constraints, triggers and the like.
	beforeRows, afterRows string
	// userMappings has the statements that beforeRows runs without containing them.
	userMappings string
}

// readDump runs pg_dump on the source once, and lets pg_restore write the two scripts.
func (r *filling) readDump(ctx context.Context, bin string) (d dump, err error) {
	dir, err := os.MkdirTemp("", "healer-schema-")
	if err != nil {
		return d, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // any leftovers are readable only by this user
	archive, list := filepath.Join(dir, "archive"), filepath.Join(dir, "list")
	if err := r.dumpSchema(ctx, bin, archive); err != nil {
		return d, err
	}
	keyNames, err := r.keyNames(ctx)
	if err != nil {
		return d, err
	}
	notNulls, err := r.inheritedNotNulls(ctx)
	if err != nil {
		return d, err
	}
	restore := func(args ...string) (out string) {
		if err == nil {
			out, err = r.output(exec.CommandContext(ctx, filepath.Join(bin, "pg_restore"), append(args, "--file=-", archive)...))
		}
		return out
	}
	script := func(entries string, args ...string) string {
		if err == nil {
			err = os.WriteFile(list, []byte(entries), 0o600)
		}
		return plainSQL(restore(append(args, "--use-list="+list)...))
	}
	later := withoutJournalEntries(restore("--list", "--section=post-data"))
	first := withoutUserMappings(withoutExtensionComments(restore("--list", "--section=pre-data")))
	d.beforeRows = script(first + publicationEntries(later))
	d.afterRows = notNulls + script(later, "--no-publications") + keyNames
	if err != nil {
		return d, err
	}
	return r.amended(ctx, d)
}

// amended adds to a dump what pg_dump leaves out, or takes a superuser for.
func (r *filling) amended(ctx context.Context, d dump) (_ dump, err error) {
	d.userMappings, err = r.readUserMappings(ctx)
	if err != nil {
		return d, err
	}
	r.userMappings = d.userMappings
	if d.userMappings != "" {
		d.beforeRows += createMappings
	}
	for _, with := range []func(context.Context, string) (string, error){r.withNotNullNames, r.withFirstParents, r.withExtensionOwners} {
		d.beforeRows, err = with(ctx, d.beforeRows)
		if err != nil {
			return d, err
		}
	}
	d.beforeRows, err = r.withLentSchemas(ctx, d.beforeRows, false)
	if err != nil {
		return d, err
	}
	d.afterRows, err = r.withLentSchemas(ctx, d.afterRows, true)
	return d, err
}

// createdTable returns the quoted name of the table that an object's statements create, or "".
func createdTable(sql string) string {
	for _, kind := range []string{"TABLE", "UNLOGGED TABLE", "FOREIGN TABLE"} {
		rest, creates := strings.CutPrefix(sql, "\nCREATE "+kind+" ")
		if !creates {
			continue
		}
		quoted := false
		for i, c := range rest {
			quoted = quoted != (c == '"')
			if c == ' ' && !quoted {
				return rest[:i]
			}
		}
	}
	return ""
}

// rewrite changes the statements of each object in a script of pg_restore.
func (r *filling) rewrite(script string, change func(sql string) string) string {
	var out strings.Builder
	for _, p := range r.schemaParts(script) {
		out.WriteString(p.heading + change(p.sql))
	}
	return out.String()
}

func (r *filling) dumpSchema(ctx context.Context, bin, archive string) error {
	var encoding string
	if err := r.Servers[r.source].JSON(ctx, &encoding, encodingSQL); err != nil {
		return err
	}
	source, _ := r.Config.Node(r.source)
	// Dump in the right encoding: the server converts a whole script before its SET client_encoding can take effect.
	cmd, err := pgDump(ctx, bin, source, "--schema-only", "--no-subscriptions", "--format=custom", "--file="+archive,
		"--exclude-schema="+schema.JournalSchema, "--encoding="+topology.ClientEncoding(encoding))
	if err == nil {
		_, err = r.output(cmd)
	}
	return err
}

// pgDump returns the command that dumps a node.
func pgDump(ctx context.Context, bin string, n config.Node, args ...string) (*exec.Cmd, error) {
	dsn, err := conninfo.Parse(n.DSN)
	if err != nil {
		return nil, fmt.Errorf("cannot use the dsn of node %s: %w", n.Name, err)
	}
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "pg_dump"), append(args, "--dbname="+dsn.Without("password").String())...)
	// By its name agents tell the session from those of clients, which they end on a node that stops taking writes.
	cmd.Env = append(os.Environ(), "PGCONNECT_TIMEOUT=10", "PGAPPNAME=healer pg_dump")
	if password := dsn.Get("password"); password != "" { // keep it out of the process list
		cmd.Env = append(cmd.Env, "PGPASSWORD="+password)
	}
	return cmd, nil
}

func (r *filling) output(cmd *exec.Cmd) (string, error) {
	out, err := output(cmd)
	if err != nil {
		return "", codes.New("pg_dump").On(r.source).
			Remedy("check that Healer's role may read the whole schema, " +
				"or create the tables by hand and use --schema-prepared").
			Wrap(err)
	}
	return out, nil
}

// output runs a program of PostgreSQL.
func output(cmd *exec.Cmd) (string, error) {
	var said bytes.Buffer
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, firstError(said.String()))
	}
	return string(out), nil
}

// firstError returns the line that says why a program of PostgreSQL has failed. Details and hints follow it.
func firstError(stderr string) string {
	for line := range strings.Lines(stderr) {
		if strings.Contains(line, ": error: ") {
			return strings.TrimSpace(line)
		}
	}
	return LastLine(stderr).Error()
}

// publicationEntries selects the publication entries from an archive's table of contents, because the mesh needs them before
// the rows. Each entry starts with its number, two OIDs and its kind.
func publicationEntries(list string) string {
	return strings.Join(regexp.MustCompile(`(?m)^\d+; \d+ \d+ (COMMENT - |SECURITY LABEL - )?PUBLICATION .*\n`).FindAllString(list, -1), "")
}

// withoutJournalEntries removes the entries that pg_dump emits even though the journal's schema is excluded: the event
// triggers, and the journal's membership of publications.
func withoutJournalEntries(list string) string {
	return regexp.MustCompile(`(?m)^\d+; \d+ \d+ (EVENT TRIGGER - _`+schema.JournalSchema+`_|PUBLICATION TABLE `+schema.JournalSchema+` ).*\n`).ReplaceAllString(list, "")
}

// withoutExtensionComments removes comments on extensions. Only an extension's owner, often a superuser, may set them, and the
// extension brings its own anyway.
func withoutExtensionComments(list string) string {
	return regexp.MustCompile(`(?m)^\d+; \d+ \d+ COMMENT - EXTENSION .*\n`).ReplaceAllString(list, "")
}

// plainSQL removes what a server may not understand: the psql commands \restrict and \unrestrict, and the transaction_timeout
// setting that pg_restore 17 and later emit for any server.
func plainSQL(script string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.Replace(script, "\nSET transaction_timeout = 0;\n", "\n", 1)) {
		if !strings.HasPrefix(line, `\restrict `) && !strings.HasPrefix(line, `\unrestrict `) {
			b.WriteString(line)
		}
	}
	return b.String()
}

// findDump finds the directory of a pg_dump that is not older than the server, with its pg_restore.
func findDump(ctx context.Context, dir string, server int) (string, error) {
	problem := codes.New("pg_dump").Remedyf("use --pg-bin to name a directory with pg_dump %d or newer, "+
		"or create the tables by hand and use --schema-prepared", server)
	name := "pg_dump"
	if dir != "" {
		name = filepath.Join(dir, name)
	}
	program, err := exec.LookPath(name)
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		return "", problem.Errorf("pg_dump is needed to copy the schema, but was not found: %w", err)
	}
	said, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return "", problem.Errorf("%s --version: %w", program, err)
	}
	m := regexp.MustCompile(`\) (\d+)`).FindSubmatch(said)
	if m == nil {
		return "", problem.Errorf("%s does not seem to be PostgreSQL's own program: "+
			"its --version output is %q", program, bytes.TrimSpace(said))
	}
	if major, err := strconv.Atoi(string(m[1])); err != nil || major < server {
		return "", problem.Errorf("%s is version %s and cannot dump PostgreSQL %d", program, m[1], server)
	}
	if _, err := exec.LookPath(filepath.Join(filepath.Dir(program), "pg_restore")); err != nil {
		return "", problem.Errorf("there is no pg_restore in the same directory as %s: %w", program, err)
	}
	return filepath.Dir(program), nil
}
