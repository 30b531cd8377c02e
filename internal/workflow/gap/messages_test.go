package gap

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// filtering is an engine whose lost nodes do not send all rows.
type filtering struct{ Engine }

func (filtering) Filters(context.Context, string, string, string) (map[topology.TableName]string, error) {
	return map[topology.TableName]string{{Schema: "public", Name: "t"}: "id > 0"}, nil
}

// ended is a server whose sessions have ended.
type ended struct{ step.Server }

func (e ended) Session(ctx context.Context) (*pgconn.PgConn, error) {
	conn, err := e.Server.Session(ctx)
	if err != nil {
		return nil, err
	}
	return conn, conn.Close(ctx)
}

// A filter that cannot be read must not let all rows pass.
func TestUnreadableFilter(t *testing.T) {
	t.Parallel()
	s := pgtest.Server(t, localpg.ServerOptions{})
	server, err := postgres.Open("n2", s.DSN())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	r := New(filtering{}, step.NewNodes(nil, step.Options{Servers: map[string]step.Server{"n2": ended{server}}}, topology.Observation{}), Options{})
	sieve, err := r.rowFilter(t.Context(), planner.Plan{Node: "n1"}, &Laggard{Lane: planner.Lane{Source: "n2", Target: "n3"}})
	if err == nil {
		t.Errorf("%v and no error", sieve)
	}
}
