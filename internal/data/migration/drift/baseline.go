package drift

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/data/migration/ddl"
	"healer/topology"
)

// minAge is how long a problem must persist before it is reported, because a migration that is run node by node takes a while.
const minAge = 30 * time.Second

// unreadLimit is for how long a schema that cannot be read delays the report of problems, which may be those of other nodes.
const unreadLimit = 2 * time.Minute

// Baseline lists the problems that already existed when the agent first saw each pair of nodes together. They do not affect the
// status, or else upgrading Healer would turn a mesh with harmless differences unhealthy. It is stored as JSON.
type Baseline struct {
	// Differences has the differences of each pair of nodes that have been seen together. Each is listed under two aliases.
	Differences map[string][]string `json:"differences"`
	// Unpublished are the tables that no node published; nil until they have been read.
	Unpublished []string `json:"unpublished"`
}

// aliases identifies a difference between two nodes in two ways: by name, which survives a REINDEX, and by object IDs, which
// survive a rename. It returns nil if these two nodes do not differ.
func aliases(d ddl.Difference, a, b string) []string {
	x, y := d.On[a], d.On[b]
	switch {
	case x != nil && y != nil && !slices.ContainsFunc(d.Groups, func(g []string) bool { return slices.Contains(g, a) && slices.Contains(g, b) }):
		return []string{d.Object.Key(), fmt.Sprint(x.ID, y.ID)}
	case x != nil && slices.Contains(d.Missing, b):
		return []string{a + " " + d.Object.Key(), fmt.Sprint(a, x.ID)}
	case y != nil && slices.Contains(d.Missing, a):
		return []string{b + " " + d.Object.Key(), fmt.Sprint(b, y.ID)}
	}
	return nil
}

// newDifferences returns the differences that are not among the pre-existing ones in s, and removes from s those that no longer
// exist.
func (s *Baseline) newDifferences(nodes []string, all []ddl.Difference) (fresh []ddl.Difference) {
	all = slices.DeleteFunc(slices.Clone(all), func(d ddl.Difference) bool { return !d.Matters() })
	isNew := make([]bool, len(all))
	s.Differences = maps.Clone(s.Differences)
	if s.Differences == nil {
		s.Differences = map[string][]string{}
	}
	for i, a := range nodes {
		for _, b := range nodes[i+1:] {
			before, seen := s.Differences[a+" "+b]
			known, still := setOf(before), []string{}
			for j, d := range all {
				names := aliases(d, a, b)
				if !seen || slices.ContainsFunc(names, func(name string) bool { return known[name] }) {
					still = append(still, names...)
				} else if names != nil {
					isNew[j] = true
				}
			}
			s.Differences[a+" "+b] = still
		}
	}
	for j, d := range all {
		if isNew[j] {
			fresh = append(fresh, d)
		}
	}
	return fresh
}

// newUnpublished returns the unpublished tables, except those that s lists as unpublished from the start. A listed table that is
// no longer unpublished is removed from s, but only if all nodes were read.
func (s *Baseline) newUnpublished(all []Unpublished, complete bool) (fresh []Unpublished) {
	known, still := setOf(s.Unpublished), []string{}
	for _, u := range all {
		if s.Unpublished == nil || known[u.Table.String()] {
			still = append(still, u.Table.String())
		} else {
			fresh = append(fresh, u)
		}
	}
	if complete || s.Unpublished == nil {
		s.Unpublished = still
	}
	return fresh
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// ages records when each problem was first seen.
type ages struct {
	differences map[string]time.Time
	tables      map[topology.TableName]time.Time
}

func (a ages) next(r Report, now time.Time) ages {
	next := ages{map[string]time.Time{}, map[topology.TableName]time.Time{}}
	since := func(t time.Time) time.Time {
		if t.IsZero() {
			return now
		}
		return t
	}
	for _, d := range r.Differences {
		next.differences[d.Object.Key()] = since(a.differences[d.Object.Key()])
	}
	for _, u := range r.Unpublished {
		next.tables[u.Table] = since(a.tables[u.Table])
	}
	return next
}

// lasted returns the problems of a report that have existed for at least minAge.
func (a ages) lasted(r Report, now time.Time) Report {
	return Report{
		Differences: slices.DeleteFunc(slices.Clone(r.Differences), func(d ddl.Difference) bool { return now.Sub(a.differences[d.Object.Key()]) < minAge }),
		Unpublished: slices.DeleteFunc(slices.Clone(r.Unpublished), func(u Unpublished) bool { return now.Sub(a.tables[u.Table]) < minAge }),
	}
}
