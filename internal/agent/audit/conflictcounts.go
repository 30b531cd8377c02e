package audit

import (
	"maps"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/topology"
)

// conflictCounts counts the conflicts of the agent's node by table. The zero value is ready to use, and it is safe for
// concurrent use.
type conflictCounts struct {
	mu     sync.Mutex
	tables map[topology.TableName]*conflictCount
}

type conflictCount struct {
	total int64
	// minutes has the counts of the last hour, keyed by Unix time in minutes.
	minutes map[int64]int64
}

func (c *conflictCounts) add(counts map[topology.TableName]int64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tables == nil {
		c.tables = map[topology.TableName]*conflictCount{}
	}
	for table, n := range counts {
		if c.tables[table] == nil {
			c.tables[table] = &conflictCount{minutes: map[int64]int64{}}
		}
		c.tables[table].total += n
		c.tables[table].lastHour(now)[now.Unix()/60] += n
	}
}

// lastHour removes the counts that are older than an hour, and returns the rest.
func (c *conflictCount) lastHour(now time.Time) map[int64]int64 {
	maps.DeleteFunc(c.minutes, func(minute, _ int64) bool { return minute <= now.Add(-time.Hour).Unix()/60 })
	return c.minutes
}

// shown returns each table's number of conflicts, in total and in the last hour, for the status.
func (c *conflictCounts) shown(node string, now time.Time) (out []api.TableConflicts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, table := range slices.SortedFunc(maps.Keys(c.tables), topology.TableName.Compare) {
		of := api.TableConflicts{Table: table.String(), Node: node, Total: c.tables[table].total}
		for _, n := range c.tables[table].lastHour(now) {
			of.LastHour += n
		}
		out = append(out, of)
	}
	return out
}
