package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/installed"
	"healer/postgres"
)

// Settings are the same on all nodes.
type Settings struct {
	// Record enables the event triggers. Records from other nodes are applied regardless.
	Record bool `json:"record"`
	// Places is the number of nodes among which a new sequence's values are divided; 0 if only the primary is written to.
	Places int64 `json:"places"`
	// Local has the patterns of schema.local.
	Local []string `json:"local"`
	// Trust has the roles of schema.trust.
	Trust []string `json:"trust,omitempty"`
	// Roles is roles.follow, and LocalRoles is roles.local.
	Roles      bool     `json:"roles,omitempty"`
	LocalRoles []string `json:"local_roles,omitempty"`
	// Publications are those that the mesh's subscriptions name. Connect fills them in.
	Publications []string `json:"publications,omitempty"`
	// Nodes maps each node's name to its place, so that a node can find its own name. Connect fills it in.
	Nodes map[string]int `json:"nodes,omitempty"`
	// Withheld has the slots, as NODE/SLOT, of outside readers that a record could stop. Nothing is recorded while there is one.
	// Readers has the publications that each slot was last seen to read. Connect fills both in.
	Withheld []string            `json:"withheld,omitempty"`
	Readers  map[string][]string `json:"readers,omitempty"`
	// Origins has, by each node's place, its replication origin for each peer. Connect fills it in if rows are to be
	// kept in order.
	Origins map[int]map[string]string `json:"origins,omitempty"`
}

func (s Settings) equal(o Settings) bool {
	return s.Record == o.Record && s.Places == o.Places && slices.Equal(s.Local, o.Local) && maps.Equal(s.Nodes, o.Nodes) &&
		slices.Equal(s.Trust, o.Trust) && slices.Equal(s.Publications, o.Publications) && s.Roles == o.Roles && slices.Equal(s.LocalRoles, o.LocalRoles) &&
		slices.Equal(s.Withheld, o.Withheld) && maps.EqualFunc(s.Readers, o.Readers, slices.Equal) && maps.EqualFunc(s.Origins, o.Origins, maps.Equal)
}

// State describes the journal's installation on one node.
type State struct {
	// Superuser is set if Healer's role can install the objects.
	Superuser bool `json:"superuser"`
	// Version is 0, and the remaining fields are empty, unless the objects are installed for Healer's role. If they
	// are too damaged to tell, only Damage and Disabled are set.
	Version  int      `json:"number"`
	Settings Settings `json:"settings"`
	// Place is the node's index, which determines the values that it gets from a new sequence. It is unique among the nodes.
	Place int `json:"place"`
	// Publications are those that contain the journal table, and Subscriptions those that receive it.
	Publications  []string `json:"publications"`
	Subscriptions []string `json:"subscriptions"`
	// ReadOnly lists the subscriptions whose apply workers are not exempt from default_transaction_read_only and the clients' timeouts.
	ReadOnly []string `json:"read_only"`
	// Untidy is set if the node is still watching a column for a backfill although the time for that has passed.
	Untidy bool `json:"untidy"`
	// Unfit is set if the apply workers cannot write some table, and healer_ddl.fit_workers can change that.
	Unfit bool `json:"unfit"`
	// Unrecorded is set if the application's event triggers have changed since this node last recorded them.
	Unrecorded bool `json:"unrecorded"`
	// Unpinned is set if the restore of a dump could drop the event triggers.
	Unpinned bool `json:"unpinned"`
	// CanOrder is set if the objects are of a version that can keep rows in order.
	CanOrder bool `json:"can_order"`
	// Unanswered is set while clients have given up waiting for the records that keep rows in order.
	Unanswered bool `json:"unanswered"`
	// Off is set, with Disabled, if a superuser has used the emergency switch of docs/reference/privileges.md.
	Off bool `json:"off"`
	// Damage describes the objects that somebody has altered, dropped or added since the installation.
	Damage []string `json:"-"`
	// Hindrance describes a setting that keeps intact objects from their work.
	Hindrance string `json:"hindrance"`
	// Disabled is set with any of these, or if an event trigger of another version is disabled or dropped.
	Disabled bool    `json:"disabled"`
	Failure  Failure `json:"failure"`
}

// Installed reports whether the node has the objects, of any version.
func (s State) Installed() bool { return s.Version > 0 }

// Replaceable reports whether an agent may install its own objects over whatever the node has.
func (s State) Replaceable() bool { return s.Superuser && !s.Off && s.Version <= installed.Version }

// WhyDisabled explains Disabled.
func (s State) WhyDisabled() string {
	const shown = 3
	switch {
	case s.Off:
		return "the triggers are disabled by the emergency switch"
	case len(s.Damage) > shown:
		return fmt.Sprintf("healer_ddl was altered (%s, and %d more)", strings.Join(s.Damage[:shown], ", "), len(s.Damage)-shown)
	case len(s.Damage) > 0:
		return "healer_ddl was altered (" + strings.Join(s.Damage, ", ") + ")"
	}
	return cmp.Or(s.Hindrance, "an event trigger _healer_ddl_... is disabled or dropped")
}

// Records reports whether the node's schema changes are recorded.
func (s State) Records() bool { return s.Settings.Record && len(s.Subscriptions) > 0 && !s.Disabled }

// installedSQL only accepts a healer_ddl schema that a superuser owns. Another role could have created one to make Healer call
// its functions.
const installedSQL = `SELECT jsonb_build_object('superuser', (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), 'installed', EXISTS (
	SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_roles r ON r.oid = n.nspowner
	WHERE n.nspname = 'healer_ddl' AND p.proname = 'state' AND r.rolsuper AND has_function_privilege(p.oid, 'EXECUTE')),
	'stateless', (SELECT array_agg(proname) = '{version}' FROM pg_proc
		WHERE proname IN ('state', 'version') AND pronamespace = to_regnamespace('healer_ddl')))`

// stateSQL numbers the objects that have only a hash: those of the first release are version 1, and the others 2.
const stateSQL = `SELECT jsonb_build_object('number', CASE WHEN s ? 'revision' THEN 2 ELSE 1 END) || s
	FROM healer_ddl.state() s`

// isBroken reports whether a function has failed because of its code, or for lack of an object or a privilege.
func isBroken(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && slices.Contains([]string{"22", "42", "P0"}, pg.Code[:2])
}

// Read reads whether and how the DDL journal is installed on a node.
func Read(ctx context.Context, s *postgres.Server) (State, error) {
	var found struct {
		State
		Installed bool `json:"installed"`
		Stateless bool `json:"stateless"`
	}
	err := s.JSON(ctx, &found, installedSQL)
	if err == nil && found.Installed {
		err = s.JSON(ctx, &found.State, stateSQL)
	}
	broken := found.Stateless || found.Installed && isBroken(err)
	if broken || found.Version == installed.Version {
		unread := s.JSON(ctx, &found.Damage, installed.DamageSQL())
		if !broken || len(found.Damage) > 0 {
			err = unread
		}
	}
	found.Disabled = found.Disabled || found.Off || len(found.Damage) > 0 || found.Hindrance != ""
	return found.State, err
}
