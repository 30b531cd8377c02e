package mesh_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/internal/mesh"
	"healer/topology"
)

func TestOnlyTheLimitMakesAWaitLate(t *testing.T) {
	t.Parallel()
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	ended, end := context.WithCancel(t.Context())
	end()
	for name, c := range map[string]struct {
		err  error
		late bool
	}{
		"limit":     {mesh.ByFlag("--wait", time.Millisecond, hangs)(t.Context()), true},
		"cancelled": {mesh.ByFlag("--wait", time.Millisecond, hangs)(ended), false},
		"failed":    {mesh.ByFlag("--wait", time.Hour, func(context.Context) error { return errors.New("disabled") })(t.Context()), false},
	} {
		fault, late := errors.AsType[*topology.Fault](c.err)
		if c.err == nil || late != c.late || late && fault.Code != "replication_late" {
			t.Errorf("%s: got %v", name, c.err)
		}
	}
}
