package rowsync

import (
	"context"
	"fmt"
	"testing"

	"healer/internal/sql/db"
)

// A schema change gives a row its converted value while a comparison runs, and creates its replication origin only then. That
// must not make the older of two writes look like the later one.
func TestValueOfASchemaChangeMakesNoRowYounger(t *testing.T) {
	t.Parallel()
	origin := db.QuoteLiteral(db.RepairPrefix + db.Deployment)
	for barrier := 1; barrier <= 2; barrier++ {
		p := newPair(t)
		p.both(`create table product (id int primary key, token text, price int)`)
		p.exec("n2", `insert into product values (1, 'earlier', 1)`)
		p.exec("n1", `insert into product values (1, 'later', 100)`)
		passed := 0
		p.compare(Options{Repair: true, Winner: ByEvidence{Strict: true}, Barrier: func(context.Context) error {
			passed++
			if passed == barrier {
				p.exec("n2", fmt.Sprintf(`select pg_replication_origin_create(%s)`, origin))
				p.exec("n2", fmt.Sprintf(`select pg_replication_origin_session_setup(%s); update product set price = 100`, origin))
				p.exec("n2", `select pg_replication_origin_session_reset()`)
			}
			return nil
		}}, table("product"))
		if passed < barrier {
			t.Fatalf("the comparison has waited only %d times", passed)
		}
		if got := p.lines("n1", `select token from product`)[0][0]; got != "later" {
			t.Errorf("converted at wait %d: n1 has the %s write", barrier, got)
		}
		p.exec("n2", fmt.Sprintf(`select pg_replication_origin_drop(%s)`, origin))
	}
}
