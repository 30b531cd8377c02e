package duplicate

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// Rules say how duplicates are decided.
type Rules struct {
	Policy conflict.Resolution
	// Keep is the node whose rows stay, in the Tables or, without any, in all; empty if the policy decides.
	Keep   string
	Tables []topology.TableName
	// Copy, if not empty, is being filled from Keep. That is no operator's choice between the other nodes.
	Copy string
	// Queues makes Begin wait some seconds for the lock, and so get it before a settlement that begins later.
	Queues bool
	// Migrated is set if changes have the names that their tables have on the provider now, so that one which it lacks was dropped.
	Migrated bool
}

// lists are the tables that the Rules and the cluster file name, with their partitions.
type lists struct{ kept, merged []topology.TableName }

func (s *Settlement) readLists(ctx context.Context, on *party) (err error) {
	read := func(list []topology.TableName) (names []topology.TableName, err error) {
		found, err := schema.ReadListed(ctx, on.Conn, list)
		for _, t := range found {
			names = append(names, t.Name)
		}
		return names, on.wrap(err)
	}
	if s.lists.kept, err = read(s.rules.Tables); err != nil {
		return err
	}
	if len(s.rules.Tables) > 0 && len(s.lists.kept) == 0 {
		return topology.Faultf(topology.Permanent, "table_missing", "%s has no table %s", on.Name, s.rules.Tables[0])
	}
	if s.docket, _ = on.gate.(gate.Docket); s.docket != nil {
		s.lists.merged, err = read(s.docket.Merged())
	}
	return err
}

// keeper returns the node whose rows of a table stay; empty if there is none.
func (s *Settlement) keeper(table topology.TableName) string {
	if len(s.rules.Tables) > 0 && !slices.Contains(s.lists.kept, table) {
		return ""
	}
	return s.rules.Keep
}

// answer is keeper if an operator has chosen that node.
func (s *Settlement) answer(table topology.TableName) string {
	if s.rules.Copy != "" {
		return ""
	}
	return s.keeper(table)
}

// merges reports whether rows that are one thing are merged without a person.
func (s *Settlement) merges() bool { return s.docket != nil && s.docket.Defers() }

// Defers reports whether a duplicate in the table may be decided after the link has gone on.
func Defers(s *Settlement, table topology.TableName) bool {
	return s.merges() || s.docket != nil && s.answer(table) != ""
}
