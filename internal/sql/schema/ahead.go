package schema

import (
	"context"
	"slices"
	"time"

	"healer/topology"
)

const (
	// firstAhead is how many tables are read at first. It doubles each time the catalogs are read, so that neither the round
	// trips nor the work grow faster than needed.
	firstAhead = 256
	// aheadFor is how long the definitions that were read in advance stay in use. It is short because a table may be altered, and
	// a long replay must see a table as it is when the replay reaches it.
	aheadFor = 3 * time.Second
)

// Ahead reads the catalogs of a distant server for more tables than the one that is needed now: the WAL does not say in advance
// which tables it contains changes for. The zero value reads only that one.
type Ahead[T any] struct {
	// Expected are the tables that may be needed.
	Expected []topology.TableName

	got  map[topology.TableName]T
	at   time.Time
	size int
}

// Has returns what was read of a table a moment ago.
func (a *Ahead[T]) Has(name topology.TableName) (T, bool) {
	if time.Since(a.at) > aheadFor {
		a.got, a.size = nil, 0
	}
	v, ok := a.got[name]
	return v, ok
}

// Read reads a table and others with it; read returns a value for each name.
func (a *Ahead[T]) Read(
	ctx context.Context, name topology.TableName, read func(context.Context, []topology.TableName) ([]T, error),
) (v T, err error) {
	a.Has(name) // forgets what is too old
	a.size = max(2*a.size, firstAhead)
	names := []topology.TableName{name}
	// Those after it come first: applications often write their tables in the order of the names.
	next := slices.Index(a.Expected, name) + 1
	for _, other := range slices.Concat(a.Expected[next:], a.Expected[:next]) {
		if _, has := a.got[other]; !has && other != name && len(names) < a.size {
			names = append(names, other)
		}
	}
	values, err := read(ctx, names)
	if err != nil {
		return v, err
	}
	if a.got == nil {
		a.got = map[topology.TableName]T{}
	}
	if len(a.Expected) > 0 {
		a.at = time.Now()
		for i, name := range names {
			a.got[name] = values[i]
		}
	}
	return values[0], nil
}
