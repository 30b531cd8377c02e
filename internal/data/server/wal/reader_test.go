package wal

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"healer/topology"
)

// script is a Source with given messages.
type script struct{ messages []Message }

func (s *script) Next(context.Context) (m Message, err error) {
	if len(s.messages) == 0 {
		return m, io.EOF
	}
	m, s.messages = s.messages[0], s.messages[1:]
	return m, nil
}

func (*script) Malformed(err error) error { return err }

func describe(name string) Message {
	return Message{Kind: MsgRelation, Rel: &Relation{ID: 1, Table: topology.TableName{Name: name}, Columns: make([]RelColumn, 1)}}
}

func insert(columns int) Message {
	return Message{Kind: MsgInsert, RelID: 1, New: make(Tuple, columns)}
}

func TestChangesKnowTheirTransactionAndTable(t *testing.T) {
	t.Parallel()
	r := NewReader(&script{[]Message{
		{Kind: MsgBegin, XID: 7, LSN: 10, Time: 1},
		{Kind: MsgOrigin, Origin: "n2", LSN: 99},
		describe("old"), insert(1),
		{Kind: MsgCommit, LSN: 11},
		{Kind: MsgBegin, XID: 8, LSN: 20, Time: 2},
		insert(1),
		{Kind: MsgType},
		describe("new"),
		{Kind: MsgTruncate, RelIDs: []uint32{1}},
		{Kind: MsgCommit, LSN: 21},
	}})
	var got []string
	for range 8 { // each call continues the last
		for c, err := range r.Changes(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			line := fmt.Sprintf("%c %d %d-%d @%d %s:%d", c.Kind, c.Tx.XID, c.Tx.CommitLSN, c.Tx.EndLSN, c.Tx.Time, c.Tx.Origin, c.Tx.OriginLSN)
			for _, rel := range append(c.Truncated, c.Rel) {
				if rel != nil {
					line += " " + rel.Table.Name
				}
			}
			got = append(got, line)
			break
		}
	}
	want := []string{
		"B 7 10-0 @1 n2:99", "I 7 10-0 @1 n2:99 old", "C 7 10-11 @1 n2:99",
		"B 8 20-0 @2 :0", "I 8 20-0 @2 :0 old", "T 8 20-0 @2 :0 new", "C 8 20-21 @2 :0",
	}
	if !slices.Equal(got, want) {
		t.Errorf("changes are %q, want %q", got, want)
	}
}

func TestChangesThatDoNotFitEndTheReading(t *testing.T) {
	t.Parallel()
	for want, messages := range map[string][]Message{
		"without a Relation message":          {insert(1)},
		"not have the same number of columns": {describe("t"), insert(2)},
		"does not directly follow":            {{Kind: MsgOrigin}},
	} {
		var last error
		for _, last = range NewReader(&script{messages}).Changes(t.Context()) {
			continue
		}
		if last == nil || !strings.Contains(last.Error(), want) {
			t.Errorf("the error is %v, want %q", last, want)
		}
	}
}

func TestARowAllocatesNothing(t *testing.T) {
	from, rows := &script{[]Message{describe("t")}}, slices.Repeat([]Message{insert(1)}, 1000)
	r := NewReader(from)
	var seen PerRelation[int]
	allocations := testing.AllocsPerRun(5, func() {
		for c, err := range r.Changes(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			seen.Of(c.Rel)
		}
		from.messages = rows
	})
	if allocations > 5 {
		t.Errorf("%v allocations for %d rows", allocations, len(rows))
	}
}
