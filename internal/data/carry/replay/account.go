package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"healer/internal/data/carry/apply"
	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/topology"
)

// MissingTransactions is the code of the fault for transactions of the lost node that a
// source has, but its log does not show.
const MissingTransactions = "transactions_missing"

// explainLimit is for how many missing transactions an innocent reason is looked for:
// more than a few have none.
const explainLimit = 10_000

// account checks S's log against the transactions of F that S has. The log has them in
// F's order and without interruption. So if it shows a transaction of F from before the
// gap, it has the whole gap. Otherwise the log may begin anywhere, and S's commit
// timestamps show whether S has earlier transactions that T lacks. Every transaction
// between the first and the last must be in the log.
type account struct {
	*books
	session *apply.Session
	seen    xidSet
	// first and last are the ids of the gap's first and last transactions on S, 0 if none
	// was read yet. complete is set when nothing is missing before the first.
	first, last int64
	complete    bool
	// earlier are transactions that seem to be missing before the first.
	earlier []committed
}

// newAccount creates the account for a pass; nil without Books.
func newAccount(ctx context.Context, s *apply.Session, g Gap, whole bool) (*account, error) {
	if g.Books == nil {
		return nil, nil //nolint:nilnil // no account is a valid result
	}
	b, err := g.Books.open(ctx, g)
	if err != nil {
		return nil, err
	}
	return &account{books: b, session: s, seen: xidSet{}, complete: whole}, nil
}

// saw records the id on S of any transaction in the log.
func (a *account) saw(xid uint32) {
	if a != nil {
		a.seen.add(xid)
	}
}

// admits records a transaction of F, and reports whether it may be applied now. It may
// not if it is the first of the gap and earlier ones seem to be missing. Then the log has
// to be read to its end first, because a large transaction begins long before it is
// committed.
func (a *account) admits(ctx context.Context, g Gap, xid uint32, lsn topology.LSN) (bool, error) {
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
			return true, err // T has nothing to compare with
		}
		if a.earlier, err = a.before(ctx, id, a.seen, since, db.NearXIDs); err != nil {
			return false, err
		}
		a.complete = len(a.earlier) == 0
	default:
		a.first, a.last = min(a.first, id), max(a.last, id)
	}
	return len(a.earlier) == 0, nil
}

// close completes the check at the end of the log. It returns a Fault if S has
// transactions of the gap that the log does not show, and reports whether the gap has to
// be read again to be applied.
func (a *account) close(ctx context.Context, g Gap, last topology.LSN) (again bool, err error) {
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
			since = sureMicros
		}
		if a.earlier, err = a.before(ctx, a.next, a.seen, since, db.FarXIDs); err != nil {
			return false, err
		}
		if !known && len(a.earlier) > 0 { // only the newest is certainly in the gap
			a.earlier = []committed{slices.MaxFunc(a.earlier, func(x, y committed) int { return int(x.xid - y.xid) })}
		}
		return false, a.explain(ctx, g, a.earlier, "its slot is past them")
	case len(a.earlier) > 0:
		a.earlier = slices.DeleteFunc(a.earlier, func(c committed) bool { return a.seen.has(uint32(c.xid)) }) //nolint:gosec // ids have 32 bits
		return true, a.explain(ctx, g, a.earlier, "its slot is past them")
	case a.first == 0 || !a.strict:
		return false, nil
	}
	to := a.last
	if last < g.Watermark {
		to = a.next - 1
	}
	left, err := a.hidden(ctx, a.first, to, a.seen)
	if err != nil {
		return false, err
	}
	return false, a.explain(ctx, g, left, "they changed no row there, or their tables are not published")
}

// explain returns a Fault if any of the transactions is one of F's that T lacks.
func (a *account) explain(ctx context.Context, g Gap, left []committed, why string) error {
	if len(left) == 0 {
		return nil
	}
	slices.SortFunc(left, func(x, y committed) int { return int(x.xid - y.xid) })
	first := min(len(left), explainLimit)
	some, err := a.unexplained(ctx, g, left[:first:first])
	if err != nil {
		return err
	}
	if left = append(some, left[first:]...); len(left) == 0 {
		return nil
	}
	carried, err := a.fromRecovery(ctx, left)
	if err != nil {
		return err
	}
	if !a.strict || carried {
		found, err := a.wroteRows(ctx, a.tables(g), left)
		if err != nil || !found {
			return err
		}
	}
	oldest := slices.MinFunc(left, func(x, y committed) int { return int(x.at - y.at) })
	return &topology.Fault{
		Class: topology.Permanent, Code: MissingTransactions, Node: g.Source,
		Hint: "healer recovery run --failed " + g.Origin + " --rows --dry-run shows how the rows can be carried in place of the transactions",
		Err: fmt.Errorf("%s has %d transactions of %s that %s lacks and that its log does not show, the first of %s: %s",
			g.Source, len(left), g.Origin, a.session.Target.Node, keyset.Time(oldest.at).Format(time.RFC3339Nano), why),
	}
}

// tables returns T's tables that S sends without a row filter: rows that a filter
// excludes do not belong on T.
func (a *account) tables(g Gap) []topology.TableName {
	return slices.DeleteFunc(slices.Clone(g.Tables), func(t topology.TableName) bool {
		_, sifted := g.Sift.filter(t)
		return sifted || !slices.Contains(a.Received, t)
	})
}

// unexplained leaves out what is not a separate transaction of F, or is on T already:
// parts of a larger transaction, which have its time, and notes of the apply worker.
func (a *account) unexplained(ctx context.Context, g Gap, left []committed) ([]committed, error) {
	kept := map[int64]bool{}
	got, err := db.Query(ctx, a.Conn, fmt.Sprintf(keptXidsSQL, db.OidList(a.originIDs)), strconv.AppendInt(nil, a.life, 10), []byte(g.SourceOrigin))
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

// parents returns the first of F's transactions on S for each of the times.
func (a *account) parents(ctx context.Context, left []committed) (map[int64]int64, error) {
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
		if top, ok := out[at]; slices.Contains(a.originIDs, uint32(origin)) && (!ok || id < top) { //nolint:gosec // an oid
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
