package verification

import (
	"context"
	"time"

	"healer/topology"
)

// catalogLook is where the node's log ended when its catalogs were last read, and when they may be read again.
type catalogLook struct {
	end  topology.LSN
	next time.Time
}

// catalogPause is how many times as long as a look took lies before the next one.
const catalogPause = 50

// oweUnlogged has tables compared whole whose rows have changed in a way that only the catalogs show. A node that has
// written nothing is not asked.
func (v *Verifier) oweUnlogged(ctx context.Context) error {
	began := time.Now()
	if v.looked.end == v.cut.end || began.Before(v.looked.next) {
		return nil
	}
	now, err := v.o.Mesh.Engine.Storages(ctx, v.o.Node)
	if err != nil {
		return err
	}
	v.looked = catalogLook{end: v.cut.end, next: began.Add(min(readFor, catalogPause*time.Since(began)))}
	v.mu.Lock()
	before := v.saved.Storages
	v.saved.Storages = now // saved at the end of the round, after what is owed
	v.mu.Unlock()
	for table := range v.replicated.specs {
		was, known := before[table.String()]
		if why := now[table.String()].Since(was); known && why != "" {
			v.o.Owe(table, why)
		}
	}
	return nil
}
