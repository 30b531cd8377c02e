package roaming

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/session"
)

// rivalSQL gives the row a child, without which the later one would win.
const rivalSQL = `begin; with n as (insert into roaming.name values (gen_random_uuid(), 'taken', '%s') returning id)
	insert into roaming.mention select gen_random_uuid(), id from n`

// PlantRivals gives one name to two owners, on two nodes at once. Only a person can choose between them.
func (a *App) PlantRivals(ctx context.Context) error {
	var open []*pgx.Conn
	for _, n := range a.opts.Nodes[:2] {
		conn, err := n.On.Connect(ctx)
		if err != nil {
			return err
		}
		defer session.Hangup(conn)
		if _, err := conn.Exec(ctx, fmt.Sprintf(rivalSQL, n.Name)); err != nil {
			return err
		}
		open = append(open, conn)
	}
	_, first := session.Commit(ctx, open[0])
	_, second := session.Commit(ctx, open[1])
	return errors.Join(first, second)
}
