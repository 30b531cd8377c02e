package oneserver

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"healer/chaos/check"
	"healer/chaos/internal/ledger"
)

// judge is a history with what follows from it.
type judge struct {
	History
	unsent map[string]Move
	// ends are the different states in which nodes have ended.
	ends []end
}

// end is what some nodes had at the end.
type end struct {
	ledger.Tables
	nodes string
}

// Judge returns everything in a history that one server with a standby could not have done: an asynchronous one, or with
// Quorum a synchronous one.
func Judge(h History) (all []check.Violation) {
	j := judge{History: h, unsent: h.unsent(), ends: h.distinctEnds()}
	for _, c := range []struct {
		name string
		find func() []string
	}{
		{"acknowledged", j.acknowledged},
		{"succession", j.succession},
		{"whole", j.whole},
		{"rolled_back", j.rolledBack},
		{"total", j.total},
		{"job_once", func() []string { return j.once(job, func(r ledger.Row) string { return r.Key }) }},
		{"name_once", func() []string { return j.once(name, func(r ledger.Row) string { return r.Value }) }},
		{"serial", j.serial},
		{"orphan", j.orphan},
		{"linearizable", j.linearizable},
	} {
		all = append(all, ledger.Violations(c.name, c.find())...)
	}
	return all
}

func (h History) distinctEnds() (all []end) {
	for _, node := range slices.Sorted(maps.Keys(h.Ends)) {
		if i := slices.IndexFunc(all, func(e end) bool { return maps.EqualFunc(e.Tables, h.Ends[node], maps.Equal) }); i >= 0 {
			all[i].nodes += ", " + node
		} else {
			all = append(all, end{h.Ends[node], node})
		}
	}
	return all
}

// kept reports whether any node has a transaction at the end.
func (j judge) kept(t Transaction) bool {
	return slices.ContainsFunc(j.ends, func(e end) bool { return e.Has(t.Token) })
}

// promised reports whether a transaction was acknowledged, and has no allowance.
func (j judge) promised(t Transaction) bool {
	_, unsent := j.unsent[t.Token]
	return t.Committed() && !unsent
}

// counts reports whether a write has happened.
func (j judge) counts(t Transaction) bool { return t.writes() && (j.promised(t) || j.kept(t)) }

// acknowledged: every node ends with the same transactions: all that were promised, and none that failed.
func (j judge) acknowledged() (found []string) {
	for _, t := range j.Transactions {
		have, lack := j.ledgers(t)
		if _, detail := t.Misplaced(t.writes() && j.promised(t), have, lack); detail != "" {
			found = append(found, fmt.Sprintf("%s %s", t, detail))
		}
	}
	return found
}

// succession: a new primary begins with all that has happened, and its predecessor adds nothing to that.
func (j judge) succession() (found []string) {
	for _, t := range j.Transactions {
		if detail := j.outOfTurn(t); t.writes() && detail != "" {
			found = append(found, fmt.Sprintf("%s %s", t, detail))
		}
	}
	return found
}

func (j judge) outOfTurn(t Transaction) string {
	if left, unsent := j.unsent[t.Token]; unsent {
		revived := slices.ContainsFunc(j.Moves, func(m Move) bool { return m.At > left.At && m.Had[m.To][t.Token] })
		if j.OneWriter && (revived || j.kept(t)) {
			return fmt.Sprintf("has arrived, although no survivor had it when %s", left)
		}
		return ""
	}
	for i, m := range j.Moves {
		lasts := i == len(j.Moves)-1 || t.Began < j.Moves[i+1].At
		switch {
		case t.Node == m.To || !j.counts(t):
		case t.Began < m.At && !m.Had[m.To][t.Token]:
			return fmt.Sprintf("was not on %s when %s", m.To, m)
		case t.Began >= m.At && lasts && !t.Direct:
			return fmt.Sprintf("began after %s", m)
		}
	}
	return ""
}

// whole: a node's rows are what the transactions in its ledger have made, each with all of its writes.
func (j judge) whole() (found []string) {
	for _, e := range j.ends {
		want, twice := j.replay(e)
		for _, detail := range twice {
			found = append(found, "on "+e.nodes+", "+detail)
		}
		for _, table := range []string{ledger.Entries, account, job, name, parent, child, draft} {
			for _, d := range e.Differences(want, table) {
				found = append(found, "on "+e.nodes+", "+d.Value)
			}
		}
	}
	return found
}

// replay returns the rows that the transactions in a ledger make, and the deletions that have nothing to delete.
func (j judge) replay(e end) (want ledger.Tables, wrong []string) {
	want = ledger.Tables{}
	for i := range accounts {
		want.Put(account, strconv.Itoa(i), strconv.Itoa(opening))
	}
	var there []ledger.Transaction
	for _, t := range j.Transactions {
		if e.Has(t.Token) {
			there = append(there, t.Transaction)
		}
	}
	return want, want.Replay(there)
}

// rolledBack: nothing that a client has rolled back to a savepoint is in any read, or on a node at the end.
func (j judge) rolledBack() (found []string) {
	for _, e := range j.ends {
		for _, key := range slices.Sorted(maps.Keys(e.Tables[draft])) {
			if strings.HasPrefix(e.Tables[draft][key], undone) {
				found = append(found, fmt.Sprintf("draft %s was rolled back, but is on %s", key, e.nodes))
			}
		}
	}
	return append(found, j.audited("%d drafts that were rolled back", func(a *Audit) int64 { return a.RolledBack }, 0)...)
}

// total: transfers keep the total, in every read and at the end.
func (j judge) total() (found []string) {
	const want = accounts * opening
	for _, e := range j.ends {
		var total int64
		for _, balance := range e.Tables[account] {
			n, _ := strconv.ParseInt(balance, 10, 64) // the server has written it
			total += n
		}
		if total != want {
			found = append(found, fmt.Sprintf("the accounts end with a total of %d on %s, not %d", total, e.nodes, want))
		}
	}
	return append(found, j.audited("a total of %d", func(a *Audit) int64 { return a.Total }, want)...)
}

// once: no two transactions that count got the same thing of a table.
func (j judge) once(table string, thing func(ledger.Row) string) (found []string) {
	first := map[string]Transaction{}
	for _, t := range j.Transactions {
		for _, r := range t.Puts {
			if r.Table != table || !j.counts(t) {
				continue
			}
			if other, taken := first[thing(r)]; taken {
				found = append(found, fmt.Sprintf("%s %q went to %s and to %s", table, thing(r), other, t))
			} else {
				first[thing(r)] = t
			}
		}
	}
	return found
}

// uniqueViolation is the SQLSTATE of a duplicate key. No client asks for one: only a sequence that is behind gives it.
const uniqueViolation = "23505"

// serial: a sequence gives no number twice.
func (j judge) serial() []string {
	found := j.once(parent, func(r ledger.Row) string { id, _, _ := strings.Cut(r.Value, " "); return id })
	for _, t := range j.Transactions {
		if t.Code == uniqueViolation {
			found = append(found, fmt.Sprintf("%s: %s", t, t.Error))
		}
	}
	return found
}

// orphan: no child lacks its parent, in any read or at the end.
func (j judge) orphan() (found []string) {
	for _, e := range j.ends {
		parents := slices.Collect(maps.Values(e.Tables[parent]))
		for _, key := range slices.Sorted(maps.Keys(e.Tables[child])) {
			if of := e.Tables[child][key]; !slices.Contains(parents, of) {
				found = append(found, fmt.Sprintf("child %s ends without its parent %s on %s", key, of, e.nodes))
			}
		}
	}
	return append(found, j.audited("%d children without a parent", func(a *Audit) int64 { return a.Orphans }, 0)...)
}

// audited finds the audits that have read a wrong figure.
func (j judge) audited(format string, figure func(*Audit) int64, want int64) (found []string) {
	for _, t := range j.Transactions {
		if t.Audit != nil && figure(t.Audit) != want {
			found = append(found, fmt.Sprintf("%s has read "+format+", not %d", t, figure(t.Audit), want))
		}
	}
	return found
}
