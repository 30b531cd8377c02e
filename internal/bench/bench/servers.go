package bench

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"healer/internal/lab/localpg"
)

// MoreTables makes so many empty tables, each in its own transaction, which holds its locks.
func MoreTables(n int) string {
	return fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
		EXECUTE format('create table item%%s (id bigint primary key, n int)', i); COMMIT; END LOOP; END $$`, n)
}

// WithTables describes a mesh with so many tables, of which the first is item. It has PostgreSQL's own values of the settings that localpg
// changes. Autovacuum is off: in the first minutes it writes statistics of what was created, and nobody is to write.
func WithTables(nodes, major, tables int) localpg.Options {
	return localpg.Options{
		Nodes: nodes, Major: major,
		Load: []string{"create table item (id bigint primary key, pad text)", MoreTables(tables - 1)},
		Conf: map[string]string{
			"autovacuum": "off", "log_replication_commands": "off", "wal_writer_delay": "200ms", "wal_receiver_status_interval": "10s",
			"wal_retrieve_retry_interval": "5s", "wal_sender_timeout": "60s", "wal_receiver_timeout": "60s", "shared_buffers": "128MB",
			"max_locks_per_transaction": strconv.Itoa(64 + tables/20), // CREATE SUBSCRIPTION locks each table
		},
	}
}

// DelayLinks puts a round trip on the replication between any two nodes.
func DelayLinks(mesh *localpg.Mesh, rtt time.Duration) {
	for _, from := range mesh.Names() {
		for _, to := range Others(mesh.Names(), from) {
			mesh.Link(from, to).Delay(rtt / 2)
		}
	}
}

// Others returns the nodes without one.
func Others(nodes []string, but string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == but })
}
