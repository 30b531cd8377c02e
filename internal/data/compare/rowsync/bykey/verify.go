package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/schema"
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
	// Apart is set for a survivor that is back but still fenced off. The others will
	// receive over its stream, in order, what it has written or deleted meanwhile. Verify
	// does not repair that: a row that exists before its INSERT arrives would stop an
	// apply worker.
	Apart bool
	// Removing is called before rows of the node are removed or replaced to unblock apply workers, with
	// their keys; with an error they stay. It may be nil.
	Removing func(ctx context.Context, rows RowSet) error
	// Gate admits repairs and saves what they replace; all peers have the same. Without one nothing
	// is repaired, except through package rescue: that admits every repair then, and saves nothing.
	Gate gate.Gate
	// History is the node's log. Without it more rows stay undecided.
	History *evidence.History
	// Far is set if a round trip to the node takes longer than reading a batch of rows.
	Far bool
}

// Policy bounds a verification. A zero field means the default.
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
	// Contested leaves rows unrepaired whose versions were written by different nodes.
	// Source is a node whose rows win in any case, whatever Conflicts says; if it lacks a
	// table, that is a Fault.
	Contested bool
	Source    string
	// Strict leaves rows undecided that only an assumption would decide. Prefer is a node whose version
	// of these, and of all other undecided rows, stands.
	Strict bool
	Prefer string
	// NewTables says that the tables have just been made, so that a row which is older than their subscriptions is no
	// restored one: its commit timestamp is that of a write.
	NewTables bool
	// Duplicate reports whether live nodes have inserted different rows with that key. It may be nil.
	Duplicate func(topology.TableName, keyset.Key) bool
	// ReportOnly repairs nothing: a confirmed difference is a Fault at once.
	ReportOnly bool
	// Replaced, if set, gets versions that are about to be replaced.
	Replaced *Keeper
	// LockTimeout bounds each wait for a lock; 0 waits as long as it takes.
	LockTimeout time.Duration
	// Repairing is called before rows are written for the first time, with their keys; its error ends
	// the verification. It may be nil.
	Repairing func(ctx context.Context, rows RowSet) error

	// duels is set by WithDuels, hashes by WithHashes.
	duels, hashes bool
}

func (p Policy) complete() Policy {
	for _, d := range []struct {
		field *int
		value int
	}{{&p.Rounds, 20}, {&p.Repairs, 3}, {&p.Batch, 500}} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	p.Rounds = max(p.Rounds, proofMissing)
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

// Verify compares every touched row on all peers and repairs differences according to the
// policy, which it takes as Strict.
//
// A difference may be caused by changes that are still on their way, so it counts only if
// the same versions differ before and after a barrier, and if a row is missing also after
// a second one. A repair is written with the winner's commit timestamp, under an origin that
// the mesh does not forward, and only over the version that was compared, so that it never
// replaces a concurrent write. Repaired rows are compared again.
//
// It fails with a permanent Fault "diverged", which names the keys that still differ, with
// RowsUndecided if nothing shows which of their versions stands, or
// with a transient Fault "unsettled" when rows are written faster than they can be
// compared. The report is valid with an error too.
func Verify(ctx context.Context, peers []Peer, touched []*keyset.Touched, barrier Barrier, policy Policy) (VerifyReport, error) {
	found, err := VerifyTouched(ctx, peers, touched, barrier, policy, nil)
	return found.VerifyReport, errors.Join(found.Fault, err)
}

// Verified is what VerifyTouched found.
type Verified struct {
	VerifyReport
	// Left has the rows that still differ or did not settle, by the name of their table in the report. Fault names
	// them; it is nil if there are none.
	Left  map[string][]Divergence
	Fault error
}

// Sieve returns a test that every touched key of a table passes whose row is not the same on all its peers now. Only
// these are looked up; all, if it returns nil.
type Sieve func(ctx context.Context, t *Compared, touched *keyset.Table) func(keyset.Key) bool

// VerifyTouched is Verify, but fails only if it breaks off. The sieve may be nil.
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
	if err = v.run(ctx, sieve); err == nil {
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
	// contests allows a repair to delete one of two rows with the same unique value.
	// judged are the rows of the current round, added those that the next one has to
	// compare as well.
	contests      bool
	judged, added []*Suspect
	duels         duels
	gate          gate.Gate
	// queued has the rulings that wait for writeQueued, by table.
	queued [][]*Ruling
	// incomplete is set while more rows are still to be read; dependent are those that a foreign key has refused meanwhile.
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
	// On has the table's definition on each survivor that replicates it; names are those
	// survivors.
	On     []*Replica
	Names  []string
	report VerifyTable
	fork   *conflict.Fork
	// deletions replace what logs that are lost would show.
	deletions []Deletion
	partings  []conflict.Parting
	// byColumn is set if its conflicts are settled by column; see columns.go.
	byColumn bool
}

// Replica is a table on one survivor.
type Replica struct {
	*Survivor
	Tab *schema.Table
	Key []schema.KeyColumn
	// reads is set if the rows are not read by SQL.
	reads ReadVersions
	// guard is nil until a row of the table is to be written.
	guard *integrity.Guard
}

// Suspect is a row that may differ between the survivors.
type Suspect struct {
	Table *Compared
	Key   keyset.Key
	Touch *keyset.Row
	// Versions has the latest reading for each replica. Dated has the same with all that is known of their
	// times; it is nil until they are examined.
	Versions, Dated []conflict.Version
	// lots has the copies on each replica by the transactions that stored them, where a fork needs that.
	lots [][]conflict.Version
	// seen is when these versions were first read, barriers how many barriers they have outlasted since.
	seen     time.Time
	barriers int
	// closed is set when the row need not be compared again, equal if that is because it is.
	divergent, closed, equal bool
	// found is the reading that showed the row to be divergent, ruling the decision about that.
	found   []RowVersion
	ruling  conflict.Verdict
	changes conflict.Changes
	repairs int
	// problem is why a repair was refused.
	problem error
	// blockedBy is the row whose unique value prevents the repair, if there is one.
	blockedBy *schema.OtherRow
	// postponed counts the rounds that it has waited for other rows, because of a foreign key.
	postponed int
	// doubts is for how many more rounds it is examined even if it is equal, unless it has the digest mergedAs.
	doubts   int
	mergedAs string
}

// Join opens the survivors. Its caller must also call release.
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

// fault names the rows that a run has not found equal or made so; nil if there are none.
func (v *Verifier) fault() error {
	switch hidden := hiddenRows(v.stuck); {
	case hidden != nil:
		return hidden
	case len(v.unsettled) > 0:
		return unsettled(v.unsettled)
	case len(v.stuck) == 0:
		return nil
	case v.Policy.Conflicts == conflict.Stop:
		return &topology.Fault{
			Class: topology.Permanent, Code: "conflict_stopped",
			Err:  fmt.Errorf("%d rows differ between the survivors: %s", len(v.stuck), list(v.stuck)),
			Hint: "make the named rows equal by hand (docs/troubleshooting.md#changing-a-row-on-one-node) or choose another recovery.conflicts, then run the recovery again",
		}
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
