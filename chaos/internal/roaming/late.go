package roaming

import (
	"regexp"
	"slices"
	"strconv"
)

// LateWrite is one that a release of its table has missed: neither transaction saw the other.
type LateWrite struct {
	Client int
	Table  string
	// Fenced: the server of each release that missed it had fenced the write's node.
	Fenced bool
}

// LateWrites returns those among the writes that were acknowledged, or that a node has.
func (h History) LateWrites(attempts []Attempt) (all []LateWrite) {
	for _, s := range h {
		for _, w := range s.Writes {
			if have, _ := s.ledgers(w); !w.Committed() && len(have) == 0 {
				continue
			}
			late, fenced := false, true
			for _, a := range attempts {
				if a.missed(s, w) {
					late = true
					fenced = fenced && slices.Contains(a.Fenced, w.Node)
				}
			}
			if late {
				all = append(all, LateWrite{s.Client, s.Table, fenced})
			}
		}
	}
	return all
}

func (a *Attempt) missed(s Story, w Write) bool {
	if !a.Committed() || !slices.Contains(a.Tables, s.Table) {
		return false
	}
	return w.Number > a.Seen[s.Client] && !slices.Contains(w.Changes, a.Change)
}

// OnlyFenced reports whether a status names tables, and all of them and of the clients in its keys have late writes,
// which only fenced nodes made.
func OnlyFenced(status string, late []LateWrite) bool {
	fenced := map[string]bool{}
	for _, w := range late {
		for _, name := range []string{w.Table, strconv.Itoa(w.Client)} {
			if others, known := fenced[name]; others || !known {
				fenced[name] = w.Fenced
			}
		}
	}
	named := regexp.MustCompile(`(roaming\.[a-z]+)|\((\d+), \d`).FindAllStringSubmatch(status, -1)
	return len(named) > 0 && !slices.ContainsFunc(named, func(m []string) bool { return !fenced[m[1]+m[2]] })
}
