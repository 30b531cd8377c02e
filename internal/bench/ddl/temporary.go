package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

// The session changes between triggers and none in short turns, because the catalogs grow meanwhile.
const turns, tablesInTurn = 25, 20

// form is a way to make the temporary table %s and to get rid of it. Each has a name of its own: the slots keep the catalog rows of
// dropped tables, and the time to search those of one name would hide the cost of the triggers.
type form struct {
	name       string
	statements []string
}

func forms() []form {
	return []form{
		{"with a key and a text, `ON COMMIT DROP`", []string{"create temp table %s (id int primary key, v text) on commit drop"}},
		{"the same, and `DROP TABLE`", []string{"create temp table %s (id int primary key, v text)", "drop table %s"}},
		{"`AS SELECT`, in a function", []string{"select pg_temp.work('%s')"}},
		{"of one integer, and `DROP TABLE`", []string{"create temp table %s (id int)", "drop table %s"}},
	}
}

const workSQL = `create function pg_temp.work(name text) returns void language plpgsql as $$
	begin execute 'create temp table ' || name || ' on commit drop as select id, pad from item'; end $$`

func timeTemporary(ctx context.Context, s *localpg.Server) (all []figures.Temporary, _ error) {
	conn, err := s.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn.PgConn())
	if _, err := conn.Exec(ctx, workSQL); err != nil {
		return nil, err
	}
	for _, f := range forms() {
		t, err := f.compare(ctx, conn)
		if err != nil {
			return nil, fmt.Errorf("a temporary table %s: %w", f.name, err)
		}
		all = append(all, t)
	}
	return all, nil
}

func (f form) compare(ctx context.Context, conn *pgx.Conn) (figures.Temporary, error) {
	times := map[bool][]float64{}
	var ratios []float64
	for turn := range turns {
		for _, triggers := range []bool{turn%2 == 0, turn%2 == 1} {
			ms, err := f.turn(ctx, conn, triggers)
			if err != nil {
				return figures.Temporary{}, err
			}
			times[triggers] = append(times[triggers], ms)
		}
		ratios = append(ratios, times[true][turn]/times[false][turn])
	}
	return figures.Temporary{Form: f.name, Without: bench.Median(times[false]), With: bench.Median(times[true]), Ratio: bench.Median(ratios)}, nil
}

// turn returns the mean time for one table.
func (f form) turn(ctx context.Context, conn *pgx.Conn, triggers bool) (float64, error) {
	if _, err := conn.Exec(ctx, fmt.Sprintf("set event_triggers = %t", triggers)); err != nil {
		return 0, err
	}
	began := time.Now()
	for range tablesInTurn {
		name := "t" + rand.Text()
		for _, sql := range f.statements {
			if _, err := conn.Exec(ctx, fmt.Sprintf(sql, name)); err != nil {
				return 0, err
			}
		}
	}
	return milliseconds(time.Since(began)) / tablesInTurn, nil
}
