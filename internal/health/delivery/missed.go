package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/internal/subtables"
	"healer/topology"
)

// Missed is a table of which a node may have missed changes, and that has not been found equal since.
type Missed struct {
	Table topology.TableName `json:"table"`
	// Node is the subscriber, and Why the cause, that were first found.
	Node string `json:"node"`
	Why  string `json:"why"`
	// Since is when that was. The table is a finding after some patience, or as soon as it Differs.
	Since   time.Time `json:"since"`
	Differs bool      `json:"differs,omitempty"`

	// noted counts the causes: a comparison that began before the last does not count. It is not compared before next.
	// tries counts the comparisons since that cause.
	noted, tries int
	next         time.Time
}

// missed returns the entry of a table; nil if it has none. The lock is held, as in miss.
func (w *Watch) missed(table topology.TableName) *Missed {
	if i := slices.IndexFunc(w.saved.Missed, func(m Missed) bool { return m.Table == table }); i >= 0 {
		return &w.saved.Missed[i]
	}
	return nil
}

// miss notes that a table has to be compared. The journal never has a row to compare, and links lack it while agents connect it.
func (w *Watch) miss(table topology.TableName, node, why string, since time.Time) {
	if table == schema.Journal() {
		return
	}
	if m := w.missed(table); m != nil {
		m.noted, m.tries, m.next = m.noted+1, 0, time.Time{}
		return
	}
	w.saved.Missed = append(w.saved.Missed, Missed{Table: table, Node: node, Why: why, Since: since.UTC()})
}

// doublings is how often a pause doubles until it has reached share.
const doublings = 5

// compare compares the tables whose changes arrive again.
func (w *Watch) compare(ctx context.Context) (failed error) {
	w.mu.Lock()
	all := slices.Clone(w.saved.Missed)
	w.mu.Unlock()
	for _, m := range all {
		if !w.due(m) {
			continue
		}
		began := time.Now()
		differing, err := w.o.Compare(ctx, m.Table)
		failed = errors.Join(failed, err)
		w.mu.Lock()
		now := w.missed(m.Table)
		// The pauses grow only by degrees: a comparison may have spent its time waiting for a link, or for a migration.
		took := time.Since(began)
		now.next, now.tries = began.Add(min(took<<min(now.tries, doublings), share*took)), now.tries+1
		switch {
		case differing > 0:
			now.Differs = true
		case err != nil:
		case now.noted == m.noted && !w.held[m.Table]:
			w.saved.Missed = slices.DeleteFunc(w.saved.Missed, func(x Missed) bool { return x.Table == m.Table })
		}
		w.mu.Unlock()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.save()
	return failed
}

func (w *Watch) due(m Missed) bool {
	_, comparing := w.o.Mesh()
	w.mu.Lock()
	defer w.mu.Unlock()
	return comparing && w.held != nil && !w.held[m.Table] && !time.Now().Before(m.next)
}

// repairRemedy also holds for tables that a repair leaves alone unless they are named.
const repairRemedy = "healer verify --repair --dry-run; name a table with --tables if its publication omits TRUNCATE"

// missedFindings has one for the tables that have a cause and a state in common.
func (w *Watch) missedFindings(now time.Time) (out []topology.Finding) {
	type kind struct {
		cause   string
		differs bool
	}
	tables := map[kind][]topology.TableName{}
	for _, m := range w.saved.Missed {
		if !w.held[m.Table] && (m.Differs || w.overdue(m.Since, now)) {
			k := kind{m.Node + " has missed changes from " + w.node + ", because " + m.Why, m.Differs}
			tables[k] = append(tables[k], m.Table)
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(tables), func(a, b kind) int {
		return cmp.Or(strings.Compare(a.cause, b.cause), tables[a][0].Compare(tables[b][0]))
	}) {
		slices.SortFunc(tables[k], topology.TableName.Compare)
		f := codes.New("changes_missed").
			Remedyf("wait: the agent of %s will compare the rows; its log shows the reason for any delay", w.node).
			Findingf("the rows of %s still have to be compared: %s", subtables.Names(tables[k]), k.cause)
		if k.differs {
			f.Detail, f.Remedy = fmt.Sprintf("rows of %s differ: %s", subtables.Names(tables[k]), k.cause), repairRemedy
		}
		out = append(out, f)
	}
	return out
}
