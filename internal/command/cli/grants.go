package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/data/roles"
	"healer/internal/installed"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres/conninfo"
	"healer/postgres/grants"
)

// granted is the result as JSON.
type granted struct {
	Cluster    string             `json:"cluster"`
	Nodes      []string           `json:"nodes"`
	Role       string             `json:"role"`
	Statements []grants.Statement `json:"statements"`
}

func (a App) grantsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "grants",
		Short: "Print the SQL that gives Healer's role its privileges",
		Example: "  healer grants --readable --config healer.yaml | psql -v ON_ERROR_STOP=1 -h n1 -d app\n" +
			"  healer grants --readable --config healer.yaml --role ops -o json",
		Long: `Print the SQL that gives Healer's role the privileges it needs, and no others. The command
does not connect to any server. Run the SQL as a superuser in the database of each node,
and again when a replicated object gets a new owner:

    healer grants --readable --config healer.yaml | psql -v ON_ERROR_STOP=1 -h n1 -d app

Without --readable, the statement that installs the event triggers is compressed. That
form is only for scripts that pass the output to psql -c, which takes at most 128 KiB.

With --role it needs no configuration file. docs/reference/privileges.md explains each grant.`,
		Args: NoArgs,
	}
	file, out := ConfigFlag(cmd), cmd.Flags().StringP("output", "o", "text", "how to write the result: `text|json`")
	role := cmd.Flags().String("role", "healer", "the `ROLE` that the agents' DSNs name")
	readable := cmd.Flags().Bool("readable", false, "print everything as plain SQL, with comments")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		// The first server needs its role before there is a file.
		c, head := &config.Config{}, "To be run by a superuser in the database of each node"
		if *file != "" || !cmd.Flags().Changed("role") {
			c, err = LoadConfig(cmd, *file, a.CheckDSN)
			if err != nil {
				return err
			}
			head = fmt.Sprintf("Cluster %s: to be run by a superuser in the database of each of %s", c.Cluster, strings.Join(c.Names(), ", "))
		}
		if used := rolesOf(c); len(used) > 0 && !slices.Contains(used, *role) {
			_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "warning: this SQL creates the role %s, but the file's DSNs name %s; "+
				"choose with --role, or change the DSNs afterwards\n", quote(*role), quote(used[0]))
		}
		// The last statement gives up the safe search path.
		statements := grants.Statements(*role)
		statements = slices.Insert(statements, len(statements)-1, chosenGrants(c, *role, *readable)...)
		var script strings.Builder
		for i := range statements {
			s := &statements[i]
			if !strings.HasPrefix(s.SQL, "SET ") && !strings.HasPrefix(s.SQL, "RESET ") {
				s.SQL = db.InTurn(s.SQL)
			}
			script.WriteString("\n-- " + s.Why + ".\n" + s.SQL + ";\n")
		}
		switch {
		case !grants.Valid(*role):
			return Usage(cmd, fmt.Errorf("--role %q is not a valid role name: it must have 1 to 63 bytes, and must not be reserved, as public, none and names that begin with pg_ are", *role))
		case *out == "json":
			return WriteJSON(cmd.OutOrStdout(), granted{c.Cluster, c.Names(), *role, statements})
		case *out != "text":
			return Usage(cmd, errors.New("--output "+quote(*out)+": use text or json"))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "-- %s.\n%s", head, script.String())
		return err
	}
	return cmd
}

// rolesOf returns the roles that the DSNs name.
func rolesOf(c *config.Config) (users []string) {
	for _, n := range c.Nodes {
		if p, err := conninfo.Parse(n.DSN); err == nil && p.Get("user") != "" {
			users = append(users, p.Get("user"))
		}
	}
	return users
}

// chosenGrants are those that depend on the file. Without one they are those of the file that init writes by default.
func chosenGrants(c *config.Config, role string, readable bool) (out []grants.Statement) {
	rebuilds := c.Recovery.Rebuild != config.ReadmitByHand
	subscribes := rebuilds || c.Recovery.Readmit != config.ReadmitByHand || len(c.Nodes) == 1
	if subscribes {
		out = append(out, subscribing(role))
	}
	readOnly, quorum := c.Writers == config.WritersPrimary, c.Commit == config.CommitQuorum
	if readOnly || quorum || c.Profile == config.HandsOff || c.Cluster == "" {
		out = append(out, ifAllowed("To end the sessions of clients on an old primary", "pg_signal_backend", role))
	}
	if c.WatchesDisk() || c.Cluster == "" {
		out = append(out, ifAllowed("To find the disk of the WAL, which a lost node must not fill", "pg_read_all_settings", role))
	}
	if readOnly || rebuilds {
		out = append(out, ifAllowed("To make a node read-only while it is rebuilt, or is not the only writer", "ALTER SYSTEM ON PARAMETER default_transaction_read_only", role))
	}
	if quorum {
		out = append(out, ifAllowed("To make commits wait for other nodes", "ALTER SYSTEM ON PARAMETER synchronous_standby_names", role))
	}
	if readOnly || rebuilds || quorum {
		out = append(out, ifAllowed("To let that take effect", "EXECUTE ON FUNCTION pg_catalog.pg_reload_conf()", role))
	}
	if rebuilds {
		out = append(out, ifAllowed("To end the recovery of a server from which all nodes are restored", "EXECUTE ON FUNCTION pg_catalog.pg_promote(boolean, integer)", role))
	}
	if len(c.Nodes) < 2 {
		out = append(out, grants.Statement{Why: "To let a single server get a second node: the owner of most tables will own the publication and the subscriptions", SQL: firstOwner})
	}
	if subscribes {
		out = append(out, ifAllowed("To keep the passwords of subscriptions out of pg_stat_statements", "SET ON PARAMETER pg_stat_statements.track_utility", role))
	}
	if c.Schema.Triggers || c.Cluster == "" {
		out = append(out, eventTriggers(role, readable))
	}
	if c.Schema.Triggers && c.Roles.Follow {
		out = append(out, grants.Statement{Why: "To give this node the primary's roles and passwords, except those that lead to a superuser's rights", SQL: roles.Grant(role, c.Roles.Local)})
	}
	return out
}

func eventTriggers(role string, readable bool) grants.Statement {
	const why = "The event triggers that replicate schema changes. They rest until agents with ddl_triggers switch them on"
	if readable {
		return grants.Statement{Why: why, SQL: installed.Script(role)}
	}
	return grants.Statement{Why: why + ". healer grants --readable prints them as plain SQL", SQL: installed.Packed(role)}
}

// firstOwner does nothing on a server that has a peer.
const firstOwner = `DO $healer$
DECLARE o oid := (SELECT pg_catalog.mode() WITHIN GROUP (ORDER BY c.relowner) FROM pg_catalog.pg_class c
 WHERE c.relkind IN ('r', 'p') AND pg_catalog.pg_relation_is_publishable(c.oid) AND c.relnamespace::pg_catalog.regnamespace::text <> '` + schema.JournalSchema + `'
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend WHERE classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND objid = c.oid AND deptype = 'e'));
BEGIN
 IF NOT pg_catalog.has_database_privilege(o, pg_catalog.current_database(), 'CREATE') AND NOT EXISTS (
  SELECT FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid AND d.datname = pg_catalog.current_database()) THEN
  EXECUTE pg_catalog.format('GRANT CREATE ON DATABASE %I TO %s', pg_catalog.current_database(), o::pg_catalog.regrole);
 END IF;
END $healer$`

// ifAllowed is a grant that a managed service may refuse. The rest of the script is still of use there.
func ifAllowed(why, right, role string) grants.Statement {
	return grants.Statement{Why: why, SQL: "DO $healer$ BEGIN GRANT " + right + " TO " + schema.QuoteIdent(role) + ";\n" +
		" EXCEPTION WHEN insufficient_privilege THEN RAISE WARNING '" + right + " is not granted: %', SQLERRM; END $healer$"}
}

// subscribing is the grant for a readmission. PostgreSQL 15 lacks the role, and Healer's is a superuser there.
func subscribing(role string) grants.Statement {
	return grants.Statement{
		Why: "To make subscriptions anew when a node is added, rebuilt or readmitted",
		SQL: "DO $healer$ BEGIN IF pg_catalog.to_regrole('pg_create_subscription') IS NOT NULL THEN GRANT pg_create_subscription TO " +
			schema.QuoteIdent(role) + "; END IF; END $healer$",
	}
}
