package duplicate

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Rules say how duplicates are decided.
type Rules struct {
	Policy conflict.Resolution
	// Keep names the node whose rows are kept, in Tables or, if that is empty, in all tables. If Keep is empty, the policy
	// decides.
	Keep   string
	Tables []topology.TableName
	// Copy, if set, names a node that is being filled from Keep. Keep is then not an operator's choice between the other nodes.
	Copy string
	// Queues makes Begin wait a few seconds for the lock, and so get it ahead of a Settlement that starts later.
	Queues bool
	// Migrated is set if changes carry the current table names of the provider, so that a table which the provider lacks must
	// have been dropped.
	Migrated bool
}

// lists holds the tables that the Rules (kept) and the configuration file (combined) name, with their partitions.
type lists struct{ kept, combined []topology.TableName }

func (s *Settlement) readLists(ctx context.Context, on *party) (err error) {
	read := func(list []topology.TableName) (names []topology.TableName, err error) {
		found, err := schema.ReadListed(ctx, on.Conn, list)
		for _, t := range found {
			names = append(names, t.Name)
		}
		return names, on.wrap(err)
	}
	s.lists.kept, err = read(s.rules.Tables)
	if err != nil {
		return err
	}
	if len(s.rules.Tables) > 0 && len(s.lists.kept) == 0 {
		return codes.New("table_missing").Errorf("%s has no table %s", on.Name, s.rules.Tables[0])
	}
	s.docket, _ = on.gate.(gate.Docket)
	if s.docket != nil {
		s.lists.combined, err = read(s.docket.Merged())
	}
	return err
}

// keeper returns the node whose rows of a table are kept; empty if there is none.
func (s *Settlement) keeper(table topology.TableName) string {
	if len(s.rules.Tables) > 0 && !slices.Contains(s.lists.kept, table) {
		return ""
	}
	return s.rules.Keep
}

// answer is like keeper, but returns the node only if an operator has chosen it.
func (s *Settlement) answer(table topology.TableName) string {
	if s.rules.Copy != "" {
		return ""
	}
	return s.keeper(table)
}

// combines reports whether rows that describe the same thing are combined without asking an operator.
func (s *Settlement) combines() bool { return s.docket != nil && s.docket.Defers() }

// Defers reports whether a duplicate in the table may be decided later, after the link has resumed.
func Defers(s *Settlement, table topology.TableName) bool {
	return s.combines() || s.docket != nil && s.answer(table) != ""
}
