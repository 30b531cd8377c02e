package subtables

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Unreceived lists the tables whose changes are not delivered by a link that otherwise works.
type Unreceived struct {
	engine.Pair
	Subscription string
	// Extension names the replication extension, or is empty for built-in replication.
	Extension string
	Tables    []topology.TableName
	// Colliding is set if the tables are in the subscription, but their initial copy fails: see ReadColliding.
	Colliding bool
}

// ReadUnreceived checks all enabled links between these nodes concurrently. If some links cannot be read, it returns the results
// of the other links together with the error.
func ReadUnreceived(ctx context.Context, e *engine.Engine, nodes []topology.NodeState) ([]Unreceived, error) {
	var all []Unreceived
	for _, to := range nodes {
		for _, from := range nodes {
			if sub, reads := to.From(from.Name); reads && sub.Enabled && from.Reachable {
				all = append(all, Unreceived{Pair: engine.Pair{From: from.Name, To: to.Name}, Subscription: sub.Name, Extension: to.Engine})
			}
		}
	}
	errs := parallel.Errors(all, func(i int, u Unreceived) (err error) {
		all[i].Tables, err = e.Unreceived(ctx, u.To, u.From)
		return err
	})
	var out []Unreceived
	for _, u := range all {
		if len(u.Tables) > 0 {
			out = append(out, u)
		}
	}
	return out, errors.Join(errs...)
}

// tablesNamed is the most tables that a message lists by name.
const tablesNamed = 5

// Names lists the first few of the unreceived tables, for a message.
func (u Unreceived) Names() string { return Names(u.Tables) }

// Names lists the first few tables for a message, and says how many more there are.
func Names(tables []topology.TableName) string {
	var names []string
	for _, t := range tables[:min(len(tables), tablesNamed)] {
		names = append(names, t.String())
	}
	if more := len(tables) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more tables", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// Finding describes the unreceived tables as a problem to report for the subscriber.
func (u Unreceived) Finding() topology.Finding {
	f := codes.New(topology.FindingUnreceived).
		Findingf("%s does not receive the changes that %s makes to %s: ", u.To, u.From, u.Names())
	if u.Extension == "" {
		f.Detail += fmt.Sprintf("subscription %q needs a refresh", u.Subscription)
		f.Remedy = "healer link refresh --dry-run"
		return f
	}
	add := "pglogical.replication_set_add_table"
	if u.Extension == "spock" {
		add = "spock.repset_add_table"
	}
	first := postgres.Ident(u.Tables[0].Schema) + "." + postgres.Ident(u.Tables[0].Name)
	f.Detail += "their replication sets differ"
	f.Remedy = fmt.Sprintf("on %s, add each table to the replication set that contains it on %s, such as: SELECT %s('default', %s); then: healer verify --repair --dry-run",
		u.From, u.To, add, postgres.Literal(first))
	return f
}

// FindingsOf returns the Finding of each entry whose subscriber is the given node.
func FindingsOf(node string, all []Unreceived) (out []topology.Finding) {
	for _, u := range all {
		if u.To == node {
			out = append(out, u.Finding())
		}
	}
	return out
}
