package survey

import (
	"context"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// listed reads the tables that a list of the cluster's file names, on a node.
func (s Survey) listed(ctx context.Context, node string, list []topology.TableName) ([]schema.Listed, error) {
	if len(list) == 0 {
		return nil, nil
	}
	conn, err := s.Servers[node].Session(ctx)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	return schema.ReadListed(ctx, conn, list)
}
