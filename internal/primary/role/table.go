package role

import (
	"cmp"
	"time"
)

// row is one condition of a table.
type row struct {
	// holds states the condition in the words of README.md.
	holds string
	// check returns why the condition is not met, and starts what would meet it. since is when the rows above it were met: older
	// evidence does not count.
	check func(s *step, since time.Time) (why string)
	// beside is set if the row does not depend on the one above it, so that their actions run at the same time.
	beside bool
	force  waiver
}

// waiver is what an operator's --force does to a row. By default it does nothing.
type waiver int

const (
	// waived rows are skipped, and attempted rows are skipped if they are not met within attemptFor.
	waived waiver = iota + 1
	attempted
)

const attemptFor = 4 * time.Second

// progress is how far one passage through a table has got.
type progress struct {
	began time.Time
	// metAt has, for each group of rows that are beside each other, since when it and all above it have been met.
	metAt []time.Time
}

// pass checks a table from its first row, and returns the reason of the first row that is not met. If a row ceases to hold, all
// rows below it need new evidence.
func (s *step) pass(table []row, p *progress, forced bool) (why string) {
	since, group := p.began, 0
	for i, r := range table {
		skipped := forced && (r.force == waived || r.force == attempted && s.reached(since.Add(attemptFor)))
		if !skipped {
			why = cmp.Or(why, r.check(s, since))
		}
		if i+1 < len(table) && table[i+1].beside {
			continue
		}
		if why != "" {
			p.metAt = p.metAt[:group]
			return why
		}
		if group == len(p.metAt) {
			p.metAt = append(p.metAt, s.Now)
		}
		since = p.metAt[group]
		group++
	}
	return ""
}

// unless returns why, unless the condition is met.
func unless(met bool, why string) string {
	if met {
		return ""
	}
	return why
}
