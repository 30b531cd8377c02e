package bykey

import (
	"context"
	"errors"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// audited is a row with what the nodes' WAL shows about its delta-apply columns.
type audited struct {
	*Suspect
	// values are by replica and compared column; nil where the row is missing. changed is set if they are not those of
	// Suspect.Versions any more.
	values  [][][]byte
	changed bool
	// audits has one for each of Compared.deltas, or none if some node's WAL shows nothing.
	audits []conflict.Audit
}

func (a *audited) some(is func(conflict.Audit) bool) bool { return slices.ContainsFunc(a.audits, is) }

func (a *audited) known() bool {
	return a.audits != nil && !a.some(func(of conflict.Audit) bool { return !of.Known })
}

func (a *audited) wrong() bool {
	return a.known() && a.some(func(of conflict.Audit) bool { return len(of.Corrections) > 0 })
}

// digests returns by replica the digest of the delta-apply columns, or of the others. It is empty for a missing row.
func (a *audited) digests(ofDeltas bool) []string {
	out := make([]string, len(a.values))
	for at, row := range a.values {
		var values [][]byte
		for i, value := range row {
			if slices.Contains(a.Table.deltas, a.Table.Columns[i]) == ofDeltas {
				values = append(values, value)
			}
		}
		if row != nil {
			out[at] = schema.Digest(values)
		}
	}
	return out
}

// ledger is what was read on one replica for an audit.
type ledger struct {
	evidence.Sums
	snapshot snapshot
	// applied has the progress of each replication origin, and confirmed that of each slot.
	applied, confirmed map[string]uint64
	xmins              []string
	// numbered says of each row whether its key may have come from a sequence.
	numbered []bool
}

func (l *ledger) findNumbered(ctx context.Context, r *Replica, at int, all []*Suspect) error {
	versions := make([]*conflict.Version, len(all))
	for i, s := range all {
		versions[i] = new(s.Versions[at])
	}
	err := r.evidenceNode().CheckTimestamps(ctx, r.Key, keysOf(all), versions)
	for _, v := range versions {
		l.numbered = append(l.numbered, v.Sequence != "")
	}
	return err
}

// audit reads the rows on all nodes, and then the nodes' WAL, or with recent only its end.
func (v *Verifier) audit(ctx context.Context, t *Compared, all []*Suspect, recent bool) ([]*audited, error) {
	if len(all) == 0 {
		return nil, nil
	}
	rows := make([]*audited, len(all))
	for i, s := range all {
		rows[i] = &audited{Suspect: s, values: make([][][]byte, len(t.On))}
	}
	keys, ledgers := keysOf(all), make([]ledger, len(t.On))
	err := parallel.Each(t.On, func(at int, r *Replica) error {
		l := &ledgers[at]
		l.xmins = make([]string, len(rows))
		return l.inSnapshot(ctx, r, func() error {
			return schema.ReadRows(ctx, r.Conn, r.Tab, r.Key, keys, t.Columns, func(i int, xmin string, row [][]byte) error {
				rows[i].values[at] = row
				l.xmins[i] = xmin
				return nil
			})
		})
	})
	if err == nil && t.allSums() {
		seen := time.Now()
		err = parallel.Each(t.On, func(at int, r *Replica) (err error) {
			node := r.evidenceNode()
			node.Seen = seen
			ledgers[at].Sums, err = node.Sums(ctx, r.Tab, r.Key, keys, recent)
			if err != nil {
				return err
			}
			return ledgers[at].findNumbered(ctx, r, at, all)
		})
	}
	if err != nil {
		return nil, err
	}
	accounts := t.accounts(ledgers)
	for i, row := range rows {
		for at, l := range ledgers {
			row.changed = row.changed || l.xmins[i] != row.Versions[at].Xmin
		}
		row.audits = v.auditRow(row, i, ledgers, accounts)
	}
	return rows, nil
}

// allSums reports whether every replica adds up each of the delta-apply columns.
func (t *Compared) allSums() bool {
	for _, r := range t.On {
		for _, name := range t.deltas {
			if c, _ := r.Tab.Column(name); !c.Sum {
				return false
			}
		}
	}
	return true
}

// accounts returns what the accounts of all rows have in common.
func (t *Compared) accounts(ledgers []ledger) []conflict.Account {
	out, begins := make([]conflict.Account, len(t.On)), int64(0)
	for at, r := range t.On {
		progress := map[string]uint64{}
		for origin, provider := range r.Names {
			progress[provider] = max(progress[provider], ledgers[at].applied[origin])
			if from := slices.Index(t.Names, provider); from >= 0 { // Spock gives a slot and its origin one name
				progress[provider] = max(progress[provider], ledgers[from].confirmed[origin])
			}
		}
		out[at] = conflict.Account{Node: r.Node, Since: ledgers[at].Since, Progress: progress, Deposed: t.deposed(at)}
		begins = max(begins, ledgers[at].Since)
	}
	if f := t.fork; f != nil && begins > keyset.MicrosOrUnknown(f.Lacks) {
		out[slices.Index(t.Names, f.Node)].Unsent = max(keyset.MicrosOrUnknown(f.Wrote), 0)
	}
	return out
}

// auditRow audits row i of the ledgers. It overwrites the values and entries of the accounts.
func (v *Verifier) auditRow(row *audited, i int, ledgers []ledger, accounts []conflict.Account) (out []conflict.Audit) {
	for _, column := range row.Table.deltas {
		for at, l := range ledgers {
			if l.Entries == nil {
				return nil
			}
			a := &accounts[at]
			a.Entries, a.Later = l.snapshot.split(l.Entries[column][i])
			a.Value, a.Numbered = nil, l.numbered[i]
			if values := row.values[at]; values != nil {
				a.Value = evidence.Amount(values[slices.Index(row.Table.Columns, column)])
				if a.Value == nil {
					return nil
				}
			}
		}
		audit := conflict.AuditSum(accounts, v.Policy.Prefer)
		if !row.steady() || alike(row.digests(true)) { // else a correction makes the nodes round alike
			c, _ := row.Table.On[0].Tab.Column(column)
			audit.Corrections = slices.DeleteFunc(audit.Corrections, func(due conflict.Correction) bool {
				return onlyRounding(c, due.Amount, accounts[due.At].Value)
			})
		}
		out = append(out, audit)
	}
	return out
}

// onlyRounding reports whether a floating-point sum can be off by that amount merely for the order of its terms.
func onlyRounding(c schema.Column, amount, sum *big.Rat) bool {
	off, _ := amount.Float64()
	of, _ := sum.Float64()
	precision := map[string]float64{"float4": 1e-5, "float8": 1e-12}[c.BuiltinType]
	return math.Abs(off) < precision*max(math.Abs(of), 1)
}

// inSnapshot calls read in a transaction, whose snapshot it notes together with the progress of replication.
func (l *ledger) inSnapshot(ctx context.Context, r *Replica, read func() error) error {
	got, err := db.AskAll(ctx, r.Conn,
		db.Statement{SQL: "BEGIN ISOLATION LEVEL REPEATABLE READ"},
		db.Statement{SQL: "SELECT pg_catalog.pg_current_snapshot()"},
		db.Statement{SQL: "SELECT external_id, remote_lsn - '0/0' FROM pg_catalog.pg_show_replication_origin_status()"},
		db.Statement{SQL: "SELECT slot_name, confirmed_flush_lsn - '0/0' FROM pg_catalog.pg_replication_slots"})
	if err == nil {
		l.applied, l.confirmed = lsnsByName(got[2]), lsnsByName(got[3])
		l.snapshot, err = parseSnapshot(string(got[1][0][0]))
	}
	if err == nil {
		err = read()
	}
	_, ended := db.Query(ctx, r.Conn, "ROLLBACK")
	if err := errors.Join(err, ended); err != nil {
		return r.Wrap(err)
	}
	return nil
}

func lsnsByName(rows db.Rows) map[string]uint64 {
	out := map[string]uint64{}
	for _, row := range rows {
		out[string(row[0])], _ = strconv.ParseUint(string(row[1]), 10, 64) // NULL is no progress
	}
	return out
}

// snapshot has the low 32 bits of a pg_snapshot's xmin, xmax and running transactions, as the WAL has them.
type snapshot []uint32

func parseSnapshot(text string) (s snapshot, _ error) {
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ':' || r == ',' }) {
		xid, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return nil, err
		}
		s = append(s, uint32(xid)) //nolint:gosec // the epoch is dropped
	}
	return s, nil
}

// split parts the entries of one row into those that the snapshot sees, and the later ones.
func (s snapshot) split(entries []conflict.Entry) (seen, later []conflict.Entry) {
	xmax, running := s[1], s[2:]
	for i, e := range entries {
		if e.XID-xmax < 1<<31 || slices.Contains(running, e.XID) {
			return entries[:i], entries[i:]
		}
	}
	return entries, nil
}
