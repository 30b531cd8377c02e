package merge

import (
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
)

// transaction is one that only one side has had.
type transaction struct {
	side   conflict.Side
	author string
	at     int64
}

// transactions holds the rows that each transaction has changed: all of them if its side's WAL is available, and otherwise
// those that it wrote last.
type transactions map[transaction][]rowID

func (all transactions) wrote(side conflict.Side, author string, at time.Time, id rowID) {
	t := transaction{side, author, at.UnixMicro()}
	all[t] = append(all[t], id)
}

// partial returns the transactions of which some changes are kept while others lose to the other side.
func (all transactions) partial(rows map[rowID]*row, name func(rowID) Row) (out []Partial) {
	for t, ids := range all {
		slices.SortFunc(ids, rowID.compare)
		all[t] = slices.Compact(ids)
		p := Partial{Author: t.author, At: moment(t.at)}
		for _, id := range all[t] {
			if r := rows[id]; r == nil || r.keeps(t.side) || !r.contested() && !r.chosen {
				p.Kept++
				continue
			}
			p.Lost++
			if p.Lost <= mostShown {
				p.Rows = append(p.Rows, name(id))
			}
		}
		if p.Kept > 0 && p.Lost > 0 {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b Partial) int { return a.At.Compare(b.At) })
	return out
}
