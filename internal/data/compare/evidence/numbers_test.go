package evidence

import "testing"

// Doctor's SQL moves START to the node's offset. Rows with the first numbers still have them from the sequence.
func TestNumbersJustBeforeStartArePassed(t *testing.T) {
	up, down := sequence{increment: 10, start: 103, last: 203}, sequence{increment: -10, start: -103, last: -203}
	for n, want := range map[int64]bool{93: false, 94: true, 103: true, 203: true, 204: false} {
		if up.passed(n) != want || down.passed(-n) != want {
			t.Errorf("%d is passed: %t, and descending: %t", n, up.passed(n), down.passed(-n))
		}
	}
}
