package duplicate

import (
	"hash/maphash"
	"time"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Backlog is the transactions that a live provider has committed and one subscriber lacks, while Healer applies them in place
// of the apply worker. It lasts for several replays, and is their apply.Referee.
type Backlog struct {
	*Settlement
	provider, node string
	// Read is the LSN at which the next stream of the provider's WAL has to start. It is behind the subscriber's progress until
	// the transactions that an earlier attempt applied have been read again.
	Read topology.LSN
	// born holds the hashes of the keys that the provider has given to rows. The value is true if the key is set aside. A hash
	// collision only costs an extra comparison.
	born map[uint64]bool
	// shared has, for keys in born, the transaction in which the provider first received another node's change to the row.
	// current is the transaction that is being read. Conflicts are decided later, a batch at a time.
	shared  map[uint64]topology.LSN
	current topology.LSN
	seed    maphash.Seed
	// tables are the tables that have keys in born, that is, keys that the provider has given to rows.
	tables map[topology.TableName]bool
	// optionalMarks counts the duplicates that were recorded on the server only to save time; see mostOptionalMarks.
	optionalMarks int
	// others are the subscriber's other links, and waited is how long the backlog has waited for them; see overtaken.go.
	others []OtherLink
	waited time.Duration
}

var _ apply.Referee = (*Backlog)(nil)

// Backlog returns the Backlog of a link that Healer took over at the LSN from.
func (s *Settlement) Backlog(provider, node string, from topology.LSN) *Backlog {
	return &Backlog{
		Settlement: s, provider: provider, node: node, Read: from, shared: map[uint64]topology.LSN{},
		born: map[uint64]bool{}, seed: maphash.MakeSeed(), tables: map[topology.TableName]bool{},
	}
}

func (l *Backlog) hash(b *wal.Binding, key keyset.Key) uint64 {
	return maphash.Comparable(l.seed, [...]string{b.Rel.Table.Schema, b.Rel.Table.Name, schema.Spelling(b.Key, key).Encode()})
}

// SetAside implements apply.Referee.
func (l *Backlog) SetAside(b *wal.Binding, key keyset.Key) { l.born[l.hash(b, key)] = true }

// Aside implements apply.Referee.
func (l *Backlog) Aside(b *wal.Binding, key keyset.Key) bool { return l.born[l.hash(b, key)] }

// SetsAside reports whether a backlog has a key that is set aside.
func SetsAside(l *Backlog) bool {
	for id, aside := range l.born {
		if aside && (l.shared[id] == 0 || l.shared[id] >= l.Read) {
			return true
		}
	}
	return false
}

// Contest records a row that may now differ between the nodes. It implements apply.Referee.
func (l *Backlog) Contest(b *wal.Binding, key keyset.Key, deleted *keyset.Stamp) {
	l.contesting.Lock()
	defer l.contesting.Unlock()
	if row := l.contest(b, key, l.provider); deleted != nil {
		row.Deleted(*deleted)
	}
}

// Enter tells a backlog the commit LSN of the transaction whose changes follow.
func Enter(l *Backlog, commit topology.LSN) { l.current = commit }

// Own records a change that originated on the provider. If an earlier attempt has already applied it, its conflicts are unknown,
// so its row is compared afterwards.
func (l *Backlog) Own(c *apply.Change, by keyset.Stamp, applied bool) {
	if c.Table.Whole {
		return
	}
	if applied {
		l.contestChange(c, by)
	}
	if len(l.shared) > 0 && c.Kind != wal.MsgInsert {
		since, shared := l.shared[l.hash(c.Table.Binding, c.Key())]
		c.Shared = shared && since < l.current // a pass may read the same transactions again
	}
	if c.Kind != wal.MsgInsert && !c.Moved {
		return
	}
	if key, ok := c.MovedTo(); ok {
		id := l.hash(c.Table.Binding, key)
		l.born[id], l.tables[c.Table.Rel.Table] = l.born[id] || applied, true
		delete(l.shared, id)
	}
}

// Inserted reports whether the backlog has inserted rows into a table.
func (l *Backlog) Inserted(table topology.TableName) bool { return l.tables[table] }

// Follows reports whether a change is of a row that the backlog has inserted.
func (l *Backlog) Follows(c *apply.Change) bool {
	if c.Table.Whole {
		return false
	}
	_, born := l.born[l.hash(c.Table.Binding, c.Key())]
	return born
}

// Foreign records a change that the provider received from another node, to a row that the backlog has inserted. The
// subscriber may have skipped that change because it lacked the row. From now on the key no longer refers to a row that only
// the provider has.
func (l *Backlog) Foreign(c *apply.Change, by keyset.Stamp) {
	if id := l.hash(c.Table.Binding, c.Key()); l.shared[id] == 0 {
		l.shared[id] = l.current
	}
	l.contestChange(c, by)
}

func (l *Backlog) contestChange(c *apply.Change, by keyset.Stamp) {
	if c.Kind == wal.MsgDelete || c.Moved {
		l.Contest(c.Table.Binding, c.Key(), &by)
	}
	if key, ok := c.MovedTo(); ok {
		l.Contest(c.Table.Binding, key, nil)
	}
}
