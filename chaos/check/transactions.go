package check

import (
	"fmt"
	"maps"
	"slices"
	"sort"
	"strconv"
	"time"

	"healer/chaos/history"
)

// missing: a transaction that any survivor has is on all, complete.
func missing(f *facts) (found []string) {
	for _, id := range f.received {
		if f.excused(originOf(id)) {
			continue
		}
		var have, lack []string
		for _, s := range f.Servers {
			if _, ok := f.journals[s.Node][id]; ok {
				have = append(have, s.Node)
			} else {
				lack = append(lack, s.Node)
			}
		}
		if len(lack) > 0 {
			found = append(found, fmt.Sprintf("transaction %s is on %v and not on %v", f.name(id), have, lack))
		}
	}
	return found
}

// name describes a transaction with the outcome for its client.
func (f *facts) name(id string) string {
	t, ok := f.byID[id]
	if !ok {
		return id
	}
	return fmt.Sprintf("%s (%s, %s at %s)", id, t.Kind, t.Outcome, t.Ended.Round(time.Millisecond))
}

// lostCommit: a survivor has all that it has acknowledged.
func lostCommit(f *facts) (found []string) {
	for _, t := range f.Transactions {
		if _, ok := f.journals[t.Node][t.ID]; !ok && t.Entries > 0 && f.promised(t) {
			found = append(found, fmt.Sprintf("transaction %s is not on %s itself", f.name(t.ID), t.Node))
		}
	}
	return found
}

// phantom: a failed transaction is nowhere, and nothing exists that no client wrote.
func phantom(f *facts) (found []string) {
	for _, id := range f.received {
		t, known := f.byID[id]
		switch {
		case !known:
			found = append(found, fmt.Sprintf("transaction %s is on a server, and no client wrote it", id))
		case t.Outcome == history.Failed:
			found = append(found, fmt.Sprintf("transaction %s is on a server: %s", f.name(id), t.Error))
		}
	}
	return found
}

// entries calls look for all journal entries in order.
func (f *facts) entries(look func(node string, e history.Entry)) {
	for _, s := range f.Servers {
		for _, id := range slices.Sorted(maps.Keys(f.journals[s.Node])) {
			look(s.Node, f.journals[s.Node][id])
		}
	}
}

// twice: no row of the journal exists more than once.
func twice(f *facts) (found []string) {
	f.entries(func(node string, e history.Entry) {
		if e.Rows > e.Distinct && !f.repeated(node, f.byID[e.Transaction]) {
			found = append(found, fmt.Sprintf("transaction %s: %s has %d rows of it, of which %d differ", f.name(e.Transaction), node, e.Rows, e.Distinct))
		}
	})
	return found
}

// atomic: a transaction's rows in the journal are all there, and no others.
func atomic(f *facts) (found []string) {
	f.entries(func(node string, e history.Entry) {
		if e.Distinct != e.Of {
			found = append(found, fmt.Sprintf("transaction %s: %s has %d rows of its %d", f.name(e.Transaction), node, e.Distinct, e.Of))
		}
	})
	return found
}

// sums: transfers between the accounts of a node never change their sum, whenever it is
// read.
func sums(f *facts) (found []string) {
	want := map[string]int64{}
	for _, t := range f.Transactions {
		for _, o := range t.Operations {
			if n, err := strconv.ParseInt(o.Value, 10, 64); err == nil && o.Kind == history.Insert && o.Table == "account" && t.Outcome != history.Failed {
				want[t.Node] += n
			}
		}
	}
	look := func(what, node, got string) {
		if f.readmitted(node) {
			return // of two histories the later write of each account stands
		}
		if w := strconv.FormatInt(want[node], 10); got != w {
			found = append(found, fmt.Sprintf("%s the accounts of %s add up to %s, want %s", what, node, got, w))
		}
	}
	for _, t := range f.Transactions {
		for _, o := range t.Operations {
			if o.Kind == history.Read && t.Outcome == history.Committed && !f.anew(t) {
				look(fmt.Sprintf("%s, read on %s at %s:", t.ID, t.Node, t.Ended.Round(time.Millisecond)), o.Key, o.Value)
			}
		}
	}
	for _, s := range f.Servers {
		for _, node := range slices.Sorted(maps.Keys(s.Sums)) {
			look("at the end on "+s.Node, node, s.Sums[node])
		}
	}
	return found
}

// streamed is how many rows a transaction may have so that it is certainly sent as a
// whole: for larger ones the transaction ids do not show the order.
const streamed = 100

// order: if an origin acknowledged a transaction before another began, every other server
// has applied it first. A readmitted node gets rows, and no transactions.
func order(f *facts) (found []string) {
	for _, s := range f.Servers {
		if f.readmitted(s.Node) {
			continue
		}
		of := map[string][]history.Entry{}
		for _, e := range s.Journal {
			t, known := f.byID[e.Transaction]
			if known && e.Of <= streamed && originOf(e.Transaction) != s.Node && !f.repeated(s.Node, t) {
				of[originOf(e.Transaction)] = append(of[originOf(e.Transaction)], e)
			}
		}
		for _, from := range slices.Sorted(maps.Keys(of)) {
			if f.readmitted(from) {
				continue
			}
			found = append(found, f.inOrder(s.Node, of[from])...)
		}
	}
	return found
}

// inOrder searches for a transaction that was applied after one that began after its end.
func (f *facts) inOrder(node string, all []history.Entry) (found []string) {
	sort.SliceStable(all, func(i, j int) bool { return all[i].First < all[j].First })
	var latest history.Transaction
	for _, e := range all {
		t := f.byID[e.Transaction]
		if latest.ID != "" && t.Outcome == history.Committed && t.Ended < latest.Began {
			found = append(found, fmt.Sprintf("%s has applied %s before %s, which had ended %s before that began",
				node, f.name(latest.ID), f.name(t.ID), (latest.Began-t.Ended).Round(time.Microsecond)))
		}
		if latest.ID == "" || t.Began > latest.Began {
			latest = t
		}
	}
	return found
}
