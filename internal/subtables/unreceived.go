package subtables

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Unreceived are tables whose changes do not pass a link that works otherwise.
type Unreceived struct {
	engine.Pair
	Subscription string
	// Extension is what replicates, unless that is PostgreSQL itself.
	Extension string
	Tables    []topology.TableName
	// Colliding is set if the subscription has the tables, and their initial copy fails: see ReadColliding.
	Colliding bool
}

// ReadUnreceived asks all links between these nodes that are in use, side by side. With an error it returns what the other
// links have.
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

// tablesNamed is how many tables a finding names.
const tablesNamed = 5

// Names lists the first tables.
func (u Unreceived) Names() string { return Names(u.Tables) }

// Names lists the first of some tables.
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

// Finding is that of the node that misses the changes.
func (u Unreceived) Finding() topology.Finding {
	f := topology.Finding{Code: topology.FindingUnreceived, Detail: fmt.Sprintf("%s misses what %s writes to %s: ", u.To, u.From, u.Names())}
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
	f.Remedy = fmt.Sprintf("on %s, add each table to the set that has it on %s, such as: SELECT %s('default', %s); then: healer verify --repair --dry-run",
		u.From, u.To, add, postgres.Literal(first))
	return f
}

// FindingsOf returns those of one node.
func FindingsOf(node string, all []Unreceived) (out []topology.Finding) {
	for _, u := range all {
		if u.To == node {
			out = append(out, u.Finding())
		}
	}
	return out
}
