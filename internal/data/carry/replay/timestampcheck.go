package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// MissingTransactions is the fault code used when the source has applied transactions of the lost node that do not
// appear in its decoded WAL.
const MissingTransactions = "transactions_missing"

// explainLimit limits the number of missing transactions for which a harmless explanation is sought. If many are
// missing, there is none.
const explainLimit = 10_000

// commitTimestampCheck verifies that the source's decoded WAL contains every transaction of the gap, by comparing it with the
// source's commit timestamps.
//
// The WAL has the origin's transactions in order and without holes. So if the stream includes one from before the gap, it
// starts early enough. Otherwise it may start anywhere, and the commit timestamps show whether the source has earlier
// transactions that the target lacks. In addition, every transaction between the first and the last must be in the stream.
type commitTimestampCheck struct {
	*commitTimestamps
	session *apply.Session
	seen    xidSet
	// first and last are the source's ids of the first and last transactions of the gap; 0 until one has been read. complete is
	// set once it is known that nothing is missing before first.
	first, last int64
	complete    bool
	// earlier are transactions that seem to be missing before the first.
	earlier []committed
}

// newCommitTimestampCheck returns the check for one pass over the gap, or nil if Gap.Books is not set.
func newCommitTimestampCheck(ctx context.Context, s *apply.Session, g Gap, whole bool) (*commitTimestampCheck, error) {
	if g.Books == nil {
		return nil, nil //nolint:nilnil // nil means that nothing is checked
	}
	b, err := g.Books.open(ctx, g)
	if err != nil {
		return nil, err
	}
	return &commitTimestampCheck{commitTimestamps: b, session: s, seen: xidSet{}, complete: whole}, nil
}

// saw records the source's id of a transaction in the stream, whatever its origin.
func (a *commitTimestampCheck) saw(xid uint32) {
	if a != nil {
		a.seen.add(xid)
	}
}

// admits records a transaction from the origin, and reports whether it may be applied now. It may not if earlier transactions
// of the gap appear to be missing. The stream must then be read to its end first: a large transaction gets its id long before
// it commits, so it may still turn up.
func (a *commitTimestampCheck) admits(ctx context.Context, g Gap, xid uint32, lsn topology.LSN) (bool, error) {
	if a == nil {
		return true, nil
	}
	switch id := a.full(xid); {
	case lsn <= g.Floor:
		a.complete = true
	case a.first == 0:
		a.first, a.last = id, id
		if a.complete {
			return true, nil
		}
		since, known, err := a.session.Newest(ctx)
		if err != nil || !known {
			return true, err // the target has no earlier commit to compare with
		}
		a.earlier, err = a.before(ctx, id, a.seen, since, db.NearXIDs)
		if err != nil {
			return false, err
		}
		a.complete = len(a.earlier) == 0
	default:
		a.first, a.last = min(a.first, id), max(a.last, id)
	}
	return len(a.earlier) == 0, nil
}

// close completes the check at the end of the stream. It returns a Fault if the source has transactions of the gap that were
// not in the stream. again is set if this pass only counted transactions, so that another pass must apply them.
func (a *commitTimestampCheck) close(ctx context.Context, g Gap, last topology.LSN) (again bool, err error) {
	if a == nil {
		return false, nil
	}
	switch {
	case a.first == 0 && a.session.Progress() < g.Watermark:
		since, known, err := a.session.Newest(ctx)
		if err != nil {
			return false, err
		}
		if !known {
			since = realTimeFloor
		}
		a.earlier, err = a.before(ctx, a.next, a.seen, since, db.FarXIDs)
		if err != nil {
			return false, err
		}
		if !known && len(a.earlier) > 0 { // only the newest is certainly in the gap
			a.earlier = []committed{slices.MaxFunc(a.earlier, func(x, y committed) int { return int(x.xid - y.xid) })}
		}
		return false, a.explain(ctx, g, a.earlier, "the replication slot has already advanced past them")
	case len(a.earlier) > 0:
		a.earlier = slices.DeleteFunc(a.earlier, func(c committed) bool { return a.seen.has(uint32(c.xid)) }) //nolint:gosec // ids have 32 bits
		return true, a.explain(ctx, g, a.earlier, "the replication slot has already advanced past them")
	case a.first == 0 || !a.mayShowAll(g):
		return false, nil
	}
	to := a.last
	if last < g.Watermark {
		to = a.next - 1
	}
	left, err := a.missingBetween(ctx, a.first, to, a.seen)
	if err != nil || len(left) == 0 {
		return false, err
	}
	if all, err := a.showsAll(ctx, g); err != nil || !all {
		return false, err
	}
	return false, a.explain(ctx, g, left, "either their tables are not published there, so that rows may be missing, or they changed nothing there")
}

// explain returns a Fault if any of the given transactions comes from the origin and is missing on the target.
func (a *commitTimestampCheck) explain(ctx context.Context, g Gap, left []committed, why string) error {
	if len(left) == 0 {
		return nil
	}
	slices.SortFunc(left, func(x, y committed) int { return int(x.xid - y.xid) })
	first := min(len(left), explainLimit)
	some, err := a.unexplained(ctx, g, left[:first:first])
	if err != nil {
		return err
	}
	left = append(some, left[first:]...)
	if len(left) == 0 {
		return nil
	}
	carried, err := a.fromRecovery(ctx, left)
	if err != nil {
		return err
	}
	all, err := a.showsAll(ctx, g)
	if err != nil {
		return err
	}
	if !all || carried {
		found, err := a.wroteRows(ctx, a.tables(g), left)
		if err != nil || !found {
			return err
		}
	}
	oldest := slices.MinFunc(left, func(x, y committed) int { return int(x.at - y.at) })
	return codes.New(MissingTransactions).On(g.Source).
		Remedyf("healer recovery run --failed %s --rows --dry-run shows how to copy the affected rows instead of "+
			"replaying the transactions", g.Origin).
		Errorf("%s has %d transactions of %s that %s lacks, but they cannot be decoded from its WAL (the first was "+
			"committed at %s): %s",
			g.Source, len(left), g.Origin, a.session.Target.Node, keyset.Time(oldest.at).Format(time.RFC3339Nano), why)
}

// tables returns the target's tables that the source also receives, except those with a row filter: rows that a filter excludes
// are not expected on the target.
func (a *commitTimestampCheck) tables(g Gap) []topology.TableName {
	return slices.DeleteFunc(slices.Clone(g.Tables), func(t topology.TableName) bool {
		_, sifted := g.Sift.filter(t)
		return sifted || !slices.Contains(a.Received, t)
	})
}

// unexplained removes the harmless entries from left: transactions that the target already has, subtransactions (which share
// their parent's commit timestamp), and the apply worker's own catalog updates.
func (a *commitTimestampCheck) unexplained(ctx context.Context, g Gap, left []committed) ([]committed, error) {
	kept := map[int64]bool{}
	got, err := db.Query(ctx, a.Conn, fmt.Sprintf(workerXidsSQL, db.OidList(a.originIDs)), strconv.AppendInt(nil, a.originAge, 10), []byte(g.SourceOrigin))
	if err != nil {
		return nil, a.wrap(err)
	}
	for _, r := range got {
		var id int64
		if err := db.Numbers(r, &id); err != nil {
			return nil, a.wrap(err)
		}
		kept[id] = true
	}
	has, err := a.session.CommitsAt(ctx, timesOf(left))
	if err != nil {
		return nil, err
	}
	whole, err := a.parents(ctx, left)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(left, func(c committed) bool {
		top, part := whole[c.at]
		return kept[c.xid] || has[c.at] || part && top < c.xid
	}), nil
}

// parents returns, for each commit timestamp in left, the source's lowest transaction id from the origin with that timestamp.
// That is the top-level transaction.
func (a *commitTimestampCheck) parents(ctx context.Context, left []committed) (map[int64]int64, error) {
	out := map[int64]int64{}
	if len(left) == 0 {
		return out, nil
	}
	got, err := db.WritesAt(ctx, a.Conn, timesOf(left), a.next-left[0].xid+db.NearXIDs)
	if err != nil {
		return nil, a.wrap(err)
	}
	for _, r := range got {
		var at, origin, id int64
		if err := db.Numbers(r, &at, &origin, &id); err != nil {
			return nil, a.wrap(err)
		}
		if top, ok := out[at]; slices.Contains(a.originIDs, uint32(origin)) && (!ok || id < top) { //nolint:gosec // an OID
			out[at] = id
		}
	}
	return out, nil
}

func timesOf(all []committed) []string {
	out := make([]string, len(all))
	for i, c := range all {
		out[i] = db.Timestamp(c.at)
	}
	return out
}
