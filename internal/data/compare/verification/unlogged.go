package verification

import (
	"context"
	"time"

	"healer/topology"
)

// catalogLook records where the node's WAL ended when its catalogs were last read, and when they may be read again.
type catalogLook struct {
	end  topology.LSN
	next time.Time
}

// After reading the catalogs, wait catalogPause times as long as the reading took.
const catalogPause = 50

// oweUnlogged requests a full comparison of tables whose rows have changed in a way that only the catalogs show. It does not
// query a node that has written nothing.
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
	v.saved.Storages = now // saved at the end of the round, after the requests below
	v.mu.Unlock()
	for table := range v.replicated.specs {
		was, known := before[table.String()]
		if why := now[table.String()].Since(was); known && why != "" {
			v.o.Owe(table, why)
		}
	}
	return nil
}
