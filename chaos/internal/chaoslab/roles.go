package chaoslab

import (
	"context"
	"fmt"
)

// startRoles has each subscription log in with a role of its own name, if the options ask for that.
func (l *Lab) startRoles(ctx context.Context) error {
	if !l.opts.OwnRoles {
		return nil
	}
	for _, from := range l.Names() {
		for _, to := range l.Names() {
			if from == to {
				continue
			}
			name := l.Subscription(to, from)
			if err := l.mesh.Exec(ctx, from, `create role `+name+` login replication`); err != nil {
				return err
			}
			if err := l.mesh.Exec(ctx, to, fmt.Sprintf(`do $$ begin execute format('alter subscription %s connection %%L',
				(select subconninfo || ' user=%[1]s' from pg_subscription where subname = '%[1]s')); end $$`, name)); err != nil {
				return err
			}
		}
	}
	return l.mesh.WaitStreaming(ctx)
}
