package bykey

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Peer is a survivor to compare.
type Peer struct {
	Node string
	// Conn is an open connection to the survivor's database. Verify changes its settings,
	// and nobody else may use it meanwhile; the caller closes it.
	Conn *pgconn.PgConn
	// Authors maps the names of the node's replication origins to nodes.
	Authors map[string]string
	// Tables are the tables that the node replicates; nil means every touched one.
	Tables []topology.TableName
	// Apart is set for a survivor that has returned but from which the others do not replicate yet. Replication will later
	// deliver, in order, what it has written or deleted meanwhile. Verify does not repair those rows, because a row that exists
	// before its INSERT arrives would stop an apply worker.
	Apart bool
	// Removing, if set, is called with the keys of rows on this node before they are removed or replaced to unblock an apply
	// worker. If it returns an error, the rows are left unchanged.
	Removing func(ctx context.Context, rows RowSet) error
	// Gate admits repairs and saves what they replace. All peers must have the same one. If it is nil, nothing is repaired,
	// except through package rescue, which then admits every repair and saves nothing.
	Gate gate.Gate
	// History is the node's retained WAL. Without it more rows stay undecided.
	History *evidence.History
	// Far is set if a round trip to the node takes longer than reading a batch of rows.
	Far bool
}

// Policy holds the limits and conflict rules of a verification. A zero field means the default.
type Policy struct {
	// Rounds is how often a row that is being written is read again before it is reported
	// as unsettled: 20 by default, at least 2.
	Rounds int
	// Repairs is how often one row may be repaired: 3 by default.
	Repairs int
	// Batch is the number of rows that one statement reads: 500 by default.
	Batch int
	// Conflicts decides which version of a differing row the survivors get. Under Stop
	// nothing is repaired.
	Conflicts conflict.Resolution
	// Contested leaves a row unrepaired if different nodes wrote its versions. Source names a node whose rows always win,
	// whatever Conflicts says. It is a Fault if that node lacks a table.
	Contested bool
	Source    string
	// Strict leaves a row undecided if deciding it would take an assumption. Prefer names a node whose version wins for these
	// and all other undecided rows.
	Strict bool
	Prefer string
	// NewTables says that the tables were just created. A row that is older than their subscriptions then cannot come from a
	// restore, so its commit timestamp is that of a real write.
	NewTables bool
	// Duplicate reports whether live nodes have inserted different rows with that key. It may be nil.
	Duplicate func(topology.TableName, keyset.Key) bool
	// ReportOnly repairs nothing: a confirmed difference is a Fault at once.
	ReportOnly bool
	// Replaced, if set, gets versions that are about to be replaced.
	Replaced *Keeper
	// LockTimeout bounds each wait for a lock; 0 waits as long as it takes.
	LockTimeout time.Duration
	// Repairing, if set, is called with the keys of rows before they are first written. An error from it ends the verification.
	Repairing func(ctx context.Context, rows RowSet) error

	// resolvesDuplicates keeps the later of two rows with the same unique value (see WithDuplicateResolution). hashes compares
	// rows by 64-bit hashes instead of digests (see WithHashes).
	resolvesDuplicates, hashes bool
	// deposal is set if Source wins by the rule for a deposed primary, not by an operator's choice; see AfterDeposal.
	deposal bool
	// replicated is set by WithReplicated.
	replicated Replicated
}

// AfterDeposal returns the policy under which a deposed primary's rows lose against those of successor, a node that has the
// history of the primaries after it.
func AfterDeposal(successor string) Policy { return Policy{Source: successor, deposal: true} }

func (p Policy) complete() Policy {
	for _, d := range []struct {
		field *int
		value int
	}{{&p.Rounds, 20}, {&p.Repairs, 3}, {&p.Batch, 500}} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	p.Rounds = max(p.Rounds, barriersIfMissing)
	return p
}

// VerifyReport is what a verification found.
type VerifyReport struct {
	// Rows is the number of touched keys that were compared, Differing how many differed
	// after a barrier too, Repaired how many were made equal.
	Rows      int64 `json:"rows"`
	Differing int64 `json:"differing"`
	Repaired  int64 `json:"repaired"`
	// Tables has the tables that were compared, sorted by name.
	Tables []VerifyTable `json:"tables,omitempty"`
	// Conflicts has an entry for each row on each survivor that was repaired or stays
	// different.
	Conflicts topology.ConflictLog `json:"conflicts"`
}

// VerifyTable is the report of one table.
type VerifyTable struct {
	Table     string `json:"table"`
	Rows      int64  `json:"rows"`
	Differing int64  `json:"differing"`
	Repaired  int64  `json:"repaired"`
}

// Barrier returns when every survivor has applied what every other survivor had
// committed when it was called.
type Barrier func(ctx context.Context) error

// maxSuspects limits how many differing rows are in memory before they are compared
// again.
const maxSuspects = 20_000

// Verify compares every touched row on all peers, and repairs differences according to the policy, which it always treats as
// Strict.
//
// A difference may be mere replication lag. So it counts only if the same versions differ before and after a barrier or, if
// the row is missing somewhere, after two. A repair is written with the winner's commit timestamp, under a replication origin
// that the mesh does not forward. It replaces only the version that was compared, and so never a concurrent write. Repaired
// rows are compared again.
//
// Verify fails with the permanent Fault "diverged" if rows still differ, with RowsUndecided if nothing shows which of their
// versions wins, or with the transient Fault "unsettled" if rows are written faster than they can be compared. The report is
// valid even with an error.
func Verify(ctx context.Context, peers []Peer, touched []*keyset.Touched, barrier Barrier, policy Policy) (VerifyReport, error) {
	found, err := VerifyTouched(ctx, peers, touched, barrier, policy, nil)
	return found.VerifyReport, errors.Join(found.Fault, err)
}

// Verified is the result of VerifyTouched: the report of the comparison, and the rows that could not be shown to be equal.
type Verified struct {
	VerifyReport
	// Left holds the rows that still differ or kept changing, by the name of their table in the report. Fault names them, and
	// is nil if there are none.
	Left  map[string][]Divergence
	Fault error
}

// Sieve returns a filter that accepts at least every touched key of a table whose row currently differs between the peers.
// Only accepted keys are looked up. If it returns nil, all keys are.
type Sieve func(ctx context.Context, t *Compared, touched *keyset.Table) func(keyset.Key) bool

// VerifyTouched is like Verify, but returns an error only if the comparison is cut short. sieve may be nil.
func VerifyTouched(ctx context.Context, peers []Peer, touched []*keyset.Touched, barrier Barrier, policy Policy, sieve Sieve) (found Verified, err error) {
	all, err := keyset.Merge(touched)
	if err != nil {
		return found, err
	}
	if !slices.Contains(touched, all) {
		defer func() { err = errors.Join(err, all.Close()) }()
	}
	v, err := Join(ctx, peers, all, policy)
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	v.barrier, v.contests, v.Policy.Strict = barrier, true, true
	err = v.run(ctx, sieve)
	if err == nil {
		found.Fault = v.fault()
	}
	for _, t := range v.tables {
		found.add(t.report)
	}
	found.Conflicts, found.Left = v.conflicts, map[string][]Divergence{}
	for _, s := range slices.Concat(v.stuck, v.unsettled) {
		table := s.Table.report.Table
		found.Left[table] = append(found.Left[table], s.divergence())
	}
	return found, err
}

func (r *VerifyReport) add(t VerifyTable) {
	r.Rows += t.Rows
	r.Differing += t.Differing
	r.Repaired += t.Repaired
	r.Tables = append(r.Tables, t)
}

// Verifier compares rows on survivors.
type Verifier struct {
	Survivors []*Survivor
	Touched   *keyset.Touched
	barrier   Barrier
	Policy    Policy
	tables    []*Compared
	// unsettled are the rows that were written too often to be compared.
	unsettled []*Suspect
	// stuck are the rows that remain different.
	stuck     []*Suspect
	conflicts topology.ConflictLog
	// contests allows a repair to delete one of two rows with the same unique value; see resolveUniqueClash. judged holds the
	// rows of the current round, and added the rows to compare in addition from the next round on.
	contests      bool
	judged, added []*Suspect
	duplicates    duplicateRows
	gate          gate.Gate
	// queued holds the decisions that wait for writeQueued, by table.
	queued [][]*Decision
	// incomplete is set while some rows have not been read yet. dependent holds the rows that a foreign key has rejected
	// meanwhile.
	incomplete bool
	dependent  []*Suspect
}

// Compared is a table that is being compared.
type Compared struct {
	Name    topology.TableName
	Columns []string
	// Whole is set for a table without a key, whose rows are compared by their number;
	// see bag.go.
	Whole bool
	// On holds the table on each survivor that replicates it, and Names holds the names of those survivors.
	On     []*Replica
	Names  []string
	report VerifyTable
	fork   *conflict.Fork
	// deletions and partings hold what the caller knows about times for which the WAL is gone.
	deletions []Deletion
	partings  []conflict.Parting
	// byColumn is set if the table's conflicts are resolved by column; see columns.go.
	byColumn bool
	// deltas are the compared delta-apply columns; see deltas.go. doubtsSums is set if even equal ones are audited.
	deltas     []string
	doubtsSums bool
}

// Replica is a table on one survivor.
type Replica struct {
	*Survivor
	Tab *schema.Table
	Key []schema.KeyColumn
	// reads, if set, supplies the versions of rows in place of an SQL query.
	reads ReadVersions
	// guard is nil until a row of the table is to be written.
	guard *integrity.Guard
}

// Suspect is a row that may differ between the survivors.
type Suspect struct {
	Table *Compared
	Key   keyset.Key
	Touch *keyset.Row
	// Versions holds the version that was last read from each replica. Dated holds the same versions with all evidence about
	// their times, and is nil until the row has been examined.
	Versions, Dated []conflict.Version
	// lots holds the copies on each replica, grouped by the transaction that stored them. It is needed only to reconcile two
	// diverged histories.
	lots [][]conflict.Version
	// seen is when these versions were first read. barriers is for how many barriers they have stayed unchanged since.
	seen     time.Time
	barriers int
	// divergent is set once a difference is confirmed. closed is set once the row need not be compared again, and equal is set
	// too if the reason is that all nodes now have the same version.
	divergent, closed, equal bool
	// found holds the row versions that confirmed the difference, and verdict is the decision about them.
	found   []RowVersion
	verdict conflict.Verdict
	changes conflict.Changes
	repairs int
	// problem is why a repair was refused.
	problem error
	// blockedBy is the row whose unique value prevents the repair, if there is one.
	blockedBy *schema.OtherRow
	// postponed counts the rounds of comparison for which the row has waited for other rows, because of a foreign key.
	postponed int
	// doubts is for how many more rounds of comparison the row is examined even if it is equal, unless its digest is mergedAs.
	doubts   int
	mergedAs string
	// crossed is the same as Wrote.Crossed.
	crossed bool
	// busyRounds is in how many consecutive rounds the row has changed. unreplaced has, by replica and column, the
	// digests of the values that have been neither replaced nor equal since; see busy.go.
	busyRounds int
	unreplaced [][]string
	sums       sumState
}

// Join prepares the peers' sessions, and returns a Verifier for them. The caller must call Release.
func Join(ctx context.Context, peers []Peer, touched *keyset.Touched, policy Policy) (*Verifier, error) {
	v := &Verifier{Touched: touched, Policy: policy.complete()}
	return v, v.join(ctx, peers)
}

func (v *Verifier) run(ctx context.Context, sieve Sieve) error {
	first := &firstReading{Verifier: v, sieve: sieve}
	v.incomplete = true
	for names := range slices.Chunk(v.Touched.Names(), tablesAtOnce) {
		if err := first.addTables(ctx, names); err != nil {
			return err
		}
	}
	if err := first.flush(ctx); err != nil {
		return err
	}
	left, err := v.judgeAll(ctx, append(first.differing, v.resumeDependent()...))
	v.unsettled = append(left, v.unsettled...)
	return err
}

// fault returns the error that names the rows which are still not known to be equal; nil if there are none.
func (v *Verifier) fault() error {
	switch hidden := hiddenRows(v.stuck); {
	case hidden != nil:
		return hidden
	case len(v.unsettled) > 0:
		return unsettled(v.unsettled)
	case len(v.stuck) == 0:
		return nil
	case v.Policy.Conflicts == conflict.Stop:
		return codes.New("conflict_stopped").
			Remedy("make the named rows equal by hand (docs/operating/troubleshooting.md#changing-a-row-on-one-node) or set "+
				"recovery.conflicts to last_update_wins, then run the recovery again").
			Errorf("%d rows differ between the survivors: %s", len(v.stuck), list(v.stuck))
	case slices.ContainsFunc(v.stuck, (*Suspect).undecided):
		return v.undecided()
	default:
		return diverged(v.stuck)
	}
}

// Release resets the origins of the survivors' sessions.
func (v *Verifier) Release(ctx context.Context) error {
	errs := make([]error, 0, len(v.Survivors))
	for _, s := range v.Survivors {
		errs = append(errs, s.Release(ctx))
	}
	return errors.Join(errs...)
}
