package rowsync

import (
	"context"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Touched returns the Scope of the rows to which Healer has applied changes, including what it knows about their deletions;
// see bykey.Verify. Tables that the group replicates only in part, or is still copying, are skipped.
func Touched(keys ...*keyset.Touched) Scope { return touchedRows{keys: keys} }

// Gap is like Touched, for the gap of a lost node. The survivors need not replicate its tables among themselves: received returns
// the tables that each survivor received from the lost node. apart lists the survivors from which the others do not replicate
// yet; see bykey.Peer.
func Gap(keys []*keyset.Touched, received func(context.Context) (map[string][]topology.TableName, error), apart []string) Scope {
	return touchedRows{keys: keys, received: received, apart: apart}
}

type touchedRows struct {
	keys     []*keyset.Touched
	received func(context.Context) (map[string][]topology.TableName, error)
	apart    []string
}

func (s touchedRows) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	began := time.Now()
	s.keys = slices.DeleteFunc(slices.Clone(s.keys), func(k *keyset.Touched) bool { return k == nil })
	if err := s.spareFiltered(ctx, g); err != nil {
		return Outcome{}, err
	}
	hashed, stop := s.hashing(ctx, g, m)
	defer stop()
	var (
		peers   []bykey.Peer
		release func()
		tables  map[string][]topology.TableName
		skipped []Skipped
	)
	err := parallel.All(
		func() (err error) { peers, release, err = peersOf(ctx, g, m.Permit); return err },
		func() (err error) { tables, skipped, err = s.tables(ctx, g); return err })
	defer release()
	if err != nil {
		return Outcome{}, err
	}
	for i, p := range peers {
		peers[i].Tables, peers[i].Apart = tables[p.Node], slices.Contains(s.apart, p.Node)
	}
	found, err := bykey.VerifyTouched(ctx, peers, s.keys, m.Barrier, m.policy(), hashed)
	res := outcomeOf(touchedReport(newReport(m.Options, g.Names(), began), found, m.complete().MaxDifferences, err))
	res.Skipped, res.Conflicts, res.fault = skipped, found.Conflicts, found.Fault
	return res, err
}

// spareFiltered compares only the touched rows of a table with a row filter. Its other rows may differ by design.
func (s touchedRows) spareFiltered(ctx context.Context, g *mesh.Group) error {
	swept := map[topology.TableName][]*keyset.Table{}
	for _, k := range s.keys {
		for name, t := range k.Tables {
			if t.Sweep {
				swept[name] = append(swept[name], t)
			}
		}
	}
	if len(swept) == 0 {
		return nil
	}
	all, err := g.Tables(ctx)
	for _, t := range all {
		for _, touched := range swept[t.Name] {
			touched.Sweep = len(t.Filters) == 0
		}
	}
	return err
}

// hashing returns the bykey.Sieve that hashes tables with many touched keys; see dense.go. The table sizes are read while the
// sessions for the lookups are being opened, so a few keys in a large table cost no extra round trip.
func (s touchedRows) hashing(ctx context.Context, g *mesh.Group, m Mode) (_ bykey.Sieve, stop func()) {
	m.Options = Options{BlockTimeout: m.LockTimeout}
	r := runOf(g, m)
	var sizing sync.WaitGroup
	if large := s.largeTables(r.leastDense); len(large) > 0 {
		sizing.Go(func() { r.readDefinitions(ctx, large) })
	}
	sieve := func(ctx context.Context, t *bykey.Compared, touched *keyset.Table) func(keyset.Key) bool {
		if touched.Len() < r.leastDense {
			return nil
		}
		sizing.Wait()
		j := &job{run: r, spec: Spec{Name: t.Name, Nodes: t.Names, Columns: t.Columns}}
		if j.define(ctx) != nil || !j.fit() {
			return nil
		}
		if touched.Whole {
			return j.mayDiffer(ctx, nil, touched.Len())
		}
		return j.mayDiffer(ctx, touched.Columns, touched.Len())
	}
	return sieve, func() { sizing.Wait(); r.close(ctx) }
}

// largeTables returns the tables that have at least the given number of touched keys.
func (s touchedRows) largeTables(least int) (large []Spec) {
	counts := map[topology.TableName]int{}
	for _, keys := range s.keys {
		for name, t := range keys.Tables {
			counts[name] += t.Len()
		}
	}
	for name, n := range counts {
		if n >= least {
			large = append(large, Spec{Name: name})
		}
	}
	return large
}

// tables returns the tables to compare on each node, and the touched tables that are skipped.
func (s touchedRows) tables(ctx context.Context, g *mesh.Group) (on map[string][]topology.TableName, skipped []Skipped, err error) {
	if s.received != nil {
		on, err = s.received(ctx)
		return on, nil, err
	}
	all, err := g.Tables(ctx)
	on = map[string][]topology.TableName{}
	for _, n := range g.Nodes {
		on[n.Name] = []topology.TableName{} // nil would mean all
	}
	for _, t := range all {
		switch {
		case !slices.ContainsFunc(s.keys, func(k *keyset.Touched) bool { return k.Tables[t.Name] != nil }):
		case t.Copying != "":
			skipped = append(skipped, Skipped{Table: t.Name, Kind: SkippedCopying, Why: t.Copying})
		case t.Partial():
			skipped = append(skipped, Skipped{Table: t.Name, Kind: SkippedPartial, Why: "the table is only partly replicated"})
		default:
			for _, n := range t.Nodes {
				on[n] = append(on[n], t.Name)
			}
		}
	}
	return on, skipped, err
}

// touchedReport completes the report of a comparison of the rows that a replay has touched. It adds each table's counts and
// differing rows, and the overall result, from what bykey.VerifyTouched has returned.
func touchedReport(report Report, found bykey.Verified, mostListed int, err error) Report {
	for _, v := range found.Tables {
		t := Table{Table: v.Table, Rows: sameCount(report.Nodes, v.Rows)}
		for _, row := range found.Left[v.Table] {
			d := DifferenceOf(topology.TableName{}, row)
			d.Table = v.Table
			t.count(d)
			report.list(&t, d, mostListed)
		}
		t.Differing, t.Repaired = v.Differing, v.Repaired
		report.Tables = append(report.Tables, t)
	}
	report.end(err)
	if len(report.Tables) == 0 && err == nil {
		report.Result = Equal // no touched row is on two nodes
	}
	return report
}
