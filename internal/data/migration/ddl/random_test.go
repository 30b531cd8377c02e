package ddl_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"healer/internal/data/migration/randomddl"
	"healer/internal/lab/localpg/pgtest"
)

// HEALER_DDL_SEEDS=100-199 tries other seeds.
func TestRandomDeployments(t *testing.T) {
	pgtest.Exhaustive(t)
	var from, to uint64
	if _, err := fmt.Sscanf(cmp.Or(os.Getenv("HEALER_DDL_SEEDS"), "1-6"), "%d-%d", &from, &to); err != nil {
		t.Fatal(err)
	}
	server := start(t, 0)
	for seed := from; seed <= to; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // a seed must repeat
			p := newPair(t, server, server, randomddl.FirstSchema)
			var ran []string
			defer func() {
				if t.Failed() {
					t.Logf("the author ran:\n%s", strings.Join(ran, ";\n"))
				}
			}()
			for range 5 {
				for range 3 {
					now := p.a.read()
					for range 1 + r.IntN(9) {
						if sql := randomddl.Draw(r, now); sql != "" && p.a.try(sql) == nil {
							ran = append(ran, sql)
						}
					}
				}
				p.carry(func() bool { return r.IntN(3) == 0 })
				ran = append(ran, "-- carried")
			}
			p.sameDumps()
		})
	}
}
