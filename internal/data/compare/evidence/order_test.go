package evidence

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// readLog reads a log of n1. A change is its author and time, after + for an INSERT or ~ for a repair.
func readLog(log string) (*reader, *tableHistory) {
	r := &reader{History: &History{limit: 1, tables: map[uint32]*tableHistory{}}, node: Node{Name: "n1"}}
	table := r.table(1)
	for word := range strings.FieldsSeq(log) {
		author, time, _ := strings.Cut(strings.TrimLeft(word, "+~"), ":")
		c, known := table.last[0]
		c.at, _ = strconv.ParseInt(time, 10, 64)
		c.author, c.inserted, r.unsent = r.author(author), word[0] == '+', strings.Contains(word, "~")
		if c.inserted {
			c.born, c.bornBy, c.reborn = c.at, c.author, known
		}
		r.record(table, 0, c)
	}
	return r, table
}

func TestWhatALogProves(t *testing.T) {
	t.Parallel()
	for log, want := range map[string]string{
		"n2:90 n1:10":              "n2:90<n1:10",
		"n2:90 n3:95 n1:10 n1:11":  "n2:90<n1:10 n3:95<n1:10",
		"n2:90 n1:10 n2:91 n1:12":  "n2:91<n1:12",
		"~n2:90 n1:10":             "n2:90<n1:10",
		"n1:10 n2:90":              "",
		"n2:90 n3:10":              "",
		"n2:90 ~n1:10":             "",
		"n2:90 n2:10":              "n2:90<n2:10",
		"~n2:90 n2:10":             "",
		"+n2:90 n3:10":             "n2:90<n3:10 by the INSERT",
		"+n2:90 n2:91 n3:10":       "n2:90<n3:10 by the INSERT",
		"+n2:90 ~n3:10":            "",
		"+~n2:90 n3:10":            "",
		"n2:5 +n2:90 n3:10":        "",
		"+n1:90 n1:91 n1:92 n2:95": "",
	} {
		r, table := readLog(log)
		var got []string
		for _, p := range table.orders[0].log(r.authors).Order {
			got = append(got, fmt.Sprintf("%s:%d<%s:%d", p.Earlier.Author, p.Earlier.At, p.Later.Author, p.Later.At))
			if p.ByInsert {
				got = append(got, "by the INSERT")
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s proves %q, want %q", log, got, want)
		}
	}
}

func TestWhetherAWriteIsUnfollowed(t *testing.T) {
	t.Parallel()
	for log, want := range map[string]bool{
		"n2:90":              true,
		"n1:10 n2:90 n3:20":  true,
		"n2:90 n3:20 ~n2:90": true,
		"":                   false,
		"n3:20":              false,
		"~n2:90":             false,
		"~n2:90 n3:20":       false,
		"n2:90 n1:10":        false,
		"n2:90 n3:20 n1:95":  false,
		"n2:90 n2:10":        false,
		"n2:90 n2:91 n3:20":  false,
	} {
		r, table := readLog(log)
		if got := table.unfollowed(0, write{at: 90, author: r.author("n2")}); got != want {
			t.Errorf("%q: n2:90 is unfollowed: %v, want %v", log, got, want)
		}
	}
}
