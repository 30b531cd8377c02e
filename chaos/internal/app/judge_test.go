package app

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

func TestJudge(t *testing.T) {
	t.Parallel()
	write := func(value string, outcome history.Outcome, began, ended time.Duration) Write {
		return Write{ledger.Row{Table: product, Key: "1", Value: value}, ledger.Attempt{Node: "n1", Outcome: outcome, Began: began, Ended: ended}}
	}
	first, second := write("a", history.Committed, 1, 2), write("b", history.Committed, 3, 5)
	for name, c := range map[string]struct {
		writes []Write
		// has lists the values of the row on each of two nodes.
		has  [2]string
		want string
	}{
		"the last write stands":          {[]Write{first, second}, [2]string{"b", "b"}, ""},
		"equal is not right":             {[]Write{first, second}, [2]string{"a", "a"}, `n1 has "a"`},
		"either of two at once":          {[]Write{second, write("c", history.Committed, 4, 6)}, [2]string{"b", "b"}, ""},
		"but the same on all nodes":      {[]Write{second, write("c", history.Committed, 4, 6)}, [2]string{"b", "c"}, "but n1 has"},
		"a write in doubt may stand":     {[]Write{write("c", history.Unknown, 0, 1), second}, [2]string{"c", "c"}, ""},
		"and need not":                   {[]Write{write("c", history.Unknown, 0, 1)}, [2]string{"", ""}, ""},
		"an acknowledged row is lost":    {[]Write{first}, [2]string{"a", ""}, "n2 lacks it"},
		"a row is there twice":           {[]Write{first}, [2]string{"a a", "a a"}, "2 times"},
		"a row that nobody has inserted": {nil, [2]string{"x", "x"}, "nobody wrote"},
	} {
		var nodes []State
		for i, values := range c.has {
			s := State{Node: fmt.Sprintf("n%d", i+1)}
			for v := range strings.FieldsSeq(values) {
				s.Rows = append(s.Rows, Row{Table: product, Key: "1", Value: v, Whole: v})
			}
			nodes = append(nodes, s)
		}
		got := Judge(Record{Writes: c.writes}, nodes)
		if (len(got) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %v, want %q", name, got, c.want)
		}
	}
}

func TestJudgeShapes(t *testing.T) {
	t.Parallel()
	before, after := []string{"article.draft text", "article.token text"}, []string{"article.token text"}
	dropped := []string{"a dropped column"}
	for name, c := range map[string]struct {
		released []string
		n1, n2   []string
		want     int
	}{
		"on all nodes":            {dropped, after, after, 0},
		"on its own node only":    {dropped, after, before, 2},
		"taken back everywhere":   {dropped, before, before, 2},
		"unacknowledged, on all":  {nil, after, after, 0},
		"unacknowledged, on some": {nil, after, before, 1},
	} {
		if got := Judge(Record{Released: c.released}, []State{{Node: "n1", Shape: c.n1}, {Node: "n2", Shape: c.n2}}); len(got) != c.want {
			t.Errorf("%s: got %v, want %d", name, got, c.want)
		}
	}
}
