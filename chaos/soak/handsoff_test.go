package soak

import (
	"testing"

	"healer/chaos/internal/app"
)

func TestNames(t *testing.T) {
	t.Parallel()
	const doubts = "a migration converted column price of app.product while other nodes were writing to the table; unconverted values may remain in "
	price, lost := app.Wrong{Table: "product", Key: "7", Detail: `n1 has "a at a wrong price"`}, app.Wrong{Table: "product", Key: "7", Detail: "n1 lacks it"}
	for _, c := range []struct {
		rows  string
		wrong app.Wrong
		want  bool
	}{
		{"the rows with (id) = (1) (7)", price, true},
		{"the rows with (id) = (1) (77)", price, false},
		{"the rows with (id) = (1), and 3 more", price, true},
		{"all rows, because n1 was lost", price, true},
		{"all rows, because n1 was lost", lost, false},
	} {
		if got := names(doubts+c.rows, c.wrong); got != c.want {
			t.Errorf("%q names %s: %t", c.rows, c.wrong, got)
		}
	}
}
