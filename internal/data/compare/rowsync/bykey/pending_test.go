package bykey

import (
	"fmt"
	"testing"

	"healer/internal/sql/keyset"
	"healer/topology"
)

func TestARemovalIsNotForgotten(t *testing.T) {
	t.Parallel()
	p := NewPending(10)
	update, insert, remove := Wrote{Updated: true, kept: true}, Wrote{kept: true}, Wrote{}
	for i, writes := range [][]Wrote{{insert, update}, {update, remove}, {remove, insert, update}, {update}} {
		for _, how := range writes {
			p.Note(topology.TableName{Name: "t"}, []string{"id"}, keyset.Key{fmt.Sprint(i)}, how)
			p.Cut()
		}
	}
	set := p.Take(10, func(topology.TableName) bool { return false })
	if got := fmt.Sprint(MaybeRemoved(set)); got != "[[1] [2]]" {
		t.Errorf("rows %s may be gone, want 1 and 2", got)
	}
}
