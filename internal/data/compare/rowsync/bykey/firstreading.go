package bykey

import (
	"context"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// firstReading reads all touched rows, those of small tables together, and keeps the ones that differ.
type firstReading struct {
	*Verifier
	sieve             Sieve
	unread, differing []*Suspect
}

func (f *firstReading) addTables(ctx context.Context, names []topology.TableName) error {
	defined, err := f.define(ctx, names)
	if err != nil {
		return err
	}
	for i, name := range names {
		t, err := f.open(name, f.Touched.Tables[name].Columns, defined[i])
		if err == nil && len(t.On) >= 2 { // else there is nothing to compare with
			err = f.add(ctx, t, f.Touched.Tables[name])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *firstReading) add(ctx context.Context, t *Compared, touched *keyset.Table) error {
	f.tables = append(f.tables, t)
	if touched.Sweep {
		if err := f.sweep(ctx, t, touched); err != nil {
			return err
		}
	}
	var mayDiffer func(keyset.Key) bool
	doubted := f.doubtsTouched(t)
	if f.sieve != nil && !doubted {
		mayDiffer = f.sieve(ctx, t, touched)
	}
	atOnce := f.rowsAtOnce()
	return f.Touched.Each(touched, func(id string, e *keyset.Row) error {
		key := keyset.DecodeKey(id)
		if mayDiffer != nil && !mayDiffer(key) {
			t.report.Rows++
			return nil
		}
		if touched.Truncation != nil {
			e.Deleted(*touched.Truncation)
		}
		s := &Suspect{Table: t, Key: key, Touch: e}
		if doubted {
			s.doubt()
		}
		f.unread = append(f.unread, s)
		if len(f.unread) < atOnce {
			return nil
		}
		return f.flush(ctx)
	})
}

func (f *firstReading) flush(ctx context.Context) error {
	doubtful, err := f.doubtful(ctx, f.unread)
	if err == nil {
		err = f.Read(ctx, doubtful)
	}
	if err != nil {
		return err
	}
	for _, s := range f.unread {
		s.Table.report.Rows++
	}
	for _, s := range doubtful {
		if !conflict.Equal(s.Versions) || s.Versions[0].Present && s.doubted() {
			f.differing = append(f.differing, s)
		}
	}
	f.unread = f.unread[:0]
	if len(f.differing) < maxSuspects {
		return nil
	}
	left, err := f.judgeAll(ctx, f.differing)
	f.unsettled, f.differing = append(f.unsettled, left...), nil
	return err
}
