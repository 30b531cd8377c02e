package journal

import (
	"context"
	"maps"
	"slices"

	"healer/postgres"
)

// Settings are the same on all nodes.
type Settings struct {
	// Record switches the event triggers on. Records of other nodes are carried out in any case.
	Record bool `json:"record"`
	// Places is for how many nodes a new sequence leaves numbers; 0 if only the primary is written to.
	Places int64 `json:"places"`
	// Local has the patterns of schema.local.
	Local []string `json:"local"`
	// Nodes has the place of each node, by which one knows its name. Connect fills it in.
	Nodes map[string]int `json:"nodes,omitempty"`
}

func (s Settings) equal(o Settings) bool {
	return s.Record == o.Record && s.Places == o.Places && slices.Equal(s.Local, o.Local) && maps.Equal(s.Nodes, o.Nodes)
}

// State is what a node has of the journal.
type State struct {
	// Superuser is set if Healer's role can install the objects.
	Superuser bool `json:"superuser"`
	// Version is empty if they are not installed, or not for Healer's role. Then all that follows is empty too.
	Version  string   `json:"version"`
	Settings Settings `json:"settings"`
	// Place decides which numbers of a new sequence the node gets. No two nodes have the same.
	Place int `json:"place"`
	// Publications have the journal, and Subscriptions receive it.
	Publications  []string `json:"publications"`
	Subscriptions []string `json:"subscriptions"`
	// ReadOnly has the subscriptions whose workers cannot run a command under default_transaction_read_only.
	ReadOnly []string `json:"read_only"`
	// Untidy is set if it still watches a column for a backfill that has had its time.
	Untidy bool `json:"untidy"`
	// Disabled is set if somebody has disabled or dropped one of the event triggers.
	Disabled bool    `json:"disabled"`
	Failure  Failure `json:"failure"`
}

// Installed reports whether the node has the objects, of any version.
func (s State) Installed() bool { return s.Version != "" }

// Records reports whether the node's schema changes are recorded.
func (s State) Records() bool { return s.Settings.Record && len(s.Subscriptions) > 0 && !s.Disabled }

// installedSQL believes only in a schema of a superuser: another role could have made one to have Healer call its functions.
const installedSQL = `SELECT jsonb_build_object('superuser', (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), 'installed', EXISTS (
	SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_roles r ON r.oid = n.nspowner
	WHERE n.nspname = 'healer_ddl' AND p.proname = 'state' AND r.rolsuper AND has_function_privilege(p.oid, 'EXECUTE')))`

// Read asks a node.
func Read(ctx context.Context, s *postgres.Server) (State, error) {
	var found struct {
		State
		Installed bool `json:"installed"`
	}
	err := s.JSON(ctx, &found, installedSQL)
	if err == nil && found.Installed {
		err = s.JSON(ctx, &found.State, "SELECT healer_ddl.state()")
	}
	return found.State, err
}
