package duplicate

import (
	"context"
	"maps"
	"slices"
	"sync"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// maxContested limits the keys kept in memory. Beyond it, whole tables are compared instead.
const maxContested = 200_000

// Settlement decides the duplicates that have stopped links between live nodes, and collects the rows that may differ
// afterwards (the contested rows). It only reads. Its Backlogs may be applied at the same time; nothing else is
// safe for concurrent use.
type Settlement struct {
	// deciding is held while a Backlog uses the sessions of nodes, and contesting while one adds a contested row.
	deciding, contesting sync.Mutex

	nodes []*party
	rules Rules
	lists lists
	// docket is nil if the peers' gate is not a gate.Docket.
	docket gate.Docket

	// Contested are the rows to compare once all nodes have exchanged their changes.
	Contested *keyset.Touched
	// fresh holds the rows added since the last call of Fresh. A nil entry means the whole table.
	fresh map[topology.TableName]map[string]bool
	// twice holds the keys that two different rows have had.
	twice map[rowName]bool
}

type rowName struct {
	table topology.TableName
	key   string
}

// Duplicate reports whether two different rows have had the key. It is meant for bykey.Policy.Duplicate.
func (s *Settlement) Duplicate(table topology.TableName, key keyset.Key) bool {
	return s.twice[rowName{table, key.ID()}]
}

// NewSettlement returns a Settlement, and takes a lock on each peer that keeps out other Settlements until the connections are
// closed. keep names the node whose rows are kept; if it is empty, the policy decides.
func NewSettlement(ctx context.Context, peers []bykey.Peer, policy conflict.Resolution, keep string) (*Settlement, error) {
	return Begin(ctx, peers, Rules{Policy: policy, Keep: keep})
}

// Begin returns a Settlement for the peers, and takes the advisory lock that keeps out other Settlements. It is like NewSettlement, with
// the full Rules.
func Begin(ctx context.Context, peers []bykey.Peer, rules Rules) (*Settlement, error) {
	s, err := Open(ctx, peers, rules)
	if err != nil {
		return nil, err
	}
	for _, p := range s.nodes {
		if err := p.lock(ctx, rules.Queues); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Open is like Begin without the lock, for a Review whose verdicts are not carried out.
func Open(ctx context.Context, peers []bykey.Peer, rules Rules) (*Settlement, error) {
	s := &Settlement{rules: rules, Contested: keyset.New(), fresh: map[topology.TableName]map[string]bool{}, twice: map[rowName]bool{}}
	for _, peer := range peers {
		p, err := openParty(ctx, peer)
		if err != nil {
			return nil, err
		}
		s.nodes = append(s.nodes, p)
	}
	if rules.Keep != "" && s.party(rules.Keep) == nil {
		return nil, codes.New("node_unreachable").On(rules.Keep).Remedy("name another node with --keep").
			Errorf("--keep %s: that node is not among the reachable nodes, "+
				"so its version of the duplicate rows cannot be used", rules.Keep)
	}
	if len(s.nodes) == 0 {
		return s, nil
	}
	return s, s.readLists(ctx, s.nodes[0])
}

func (s *Settlement) party(node string) *party {
	if i := slices.IndexFunc(s.nodes, func(p *party) bool { return p.Name == node }); i >= 0 {
		return s.nodes[i]
	}
	return nil
}

// contest adds a row that the node source has had to the contested rows, and returns its entry.
func (s *Settlement) contest(b *wal.Binding, key keyset.Key, source string) *keyset.Row {
	tab := s.Contested.Table(b.Rel.Table, b.KeyColumns())
	tab.Whole = b.Whole
	if !b.Whole && slices.Equal(tab.Columns, b.KeyColumns()) {
		b.Rel.NoteColumns(tab)
	}
	return s.contestRow(b.Rel.Table, b.KeyColumns(), key, source)
}

func (s *Settlement) contestRow(name topology.TableName, columns []string, key keyset.Key, source string) *keyset.Row {
	tab := s.Contested.Table(name, columns)
	if tab.Whole || !slices.Equal(tab.Columns, columns) || s.Contested.Len() >= maxContested {
		s.fresh[name] = nil
		return &keyset.Row{}
	}
	if _, known := s.fresh[name]; !known {
		s.fresh[name] = map[string]bool{}
	}
	if keys := s.fresh[name]; keys != nil {
		keys[key.Encode()] = true
	}
	return s.Contested.Add(name, tab.Columns, key, source)
}

// ContestTable records that any row of a table may differ.
func (s *Settlement) ContestTable(name topology.TableName) {
	s.contesting.Lock()
	defer s.contesting.Unlock()
	s.fresh[name] = nil
}

// Fresh returns the rows that were contested since the last call. A set without Keys stands for all rows
// of its table, which Contested does not have.
func (s *Settlement) Fresh() (out []bykey.RowSet) {
	for _, name := range slices.SortedFunc(maps.Keys(s.fresh), topology.TableName.Compare) {
		set := bykey.RowSet{Table: name}
		for _, id := range slices.Sorted(maps.Keys(s.fresh[name])) {
			set.KeyColumns, set.Keys = s.Contested.Tables[name].Columns, append(set.Keys, keyset.DecodeKey(id))
		}
		out = append(out, set)
	}
	clear(s.fresh)
	return out
}
