package replay

import (
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// script is a stream and a target: it plays messages and records what is applied.
type script struct {
	messages []wal.Message
	applied  []string
}

func (s *script) Next(context.Context) (wal.Message, error) {
	if len(s.messages) == 0 {
		return wal.Message{}, io.EOF
	}
	m := s.messages[0]
	s.messages = s.messages[1:]
	return m, nil
}
func (s *script) Malformed(err error) error { return err }

func (s *script) Start(lsn topology.LSN, micros int64, _ int) {
	s.applied = append(s.applied, fmt.Sprintf("begin %d at %d", lsn, micros))
}

func (s *script) Change(_ context.Context, c *apply.Change) error {
	s.applied = append(s.applied, fmt.Sprintf("%c %s", c.Kind, strings.Join(c.Key(), ",")))
	return nil
}

func (s *script) Finish(context.Context) error {
	s.applied = append(s.applied, "commit")
	return nil
}
func (s *script) Drain(context.Context) error { return nil }

// tx is a transaction of one origin, with changes of table t by key; "-" deletes a row,
// "a>b" changes its key.
func tx(origin string, lsn topology.LSN, time int64, keys ...string) []wal.Message {
	text := func(s string) wal.Tuple { return wal.Tuple{{Kind: wal.DatumText, Text: []byte(s)}} }
	out := []wal.Message{{Kind: wal.MsgBegin, Time: time}}
	if origin != "" {
		out = append(out, wal.Message{Kind: wal.MsgOrigin, Origin: origin, LSN: lsn})
	}
	for _, k := range keys {
		from, to, moves := strings.Cut(k, ">")
		switch {
		case moves:
			out = append(out, wal.Message{Kind: wal.MsgUpdate, RelID: 1, OldKind: 'K', Old: text(from), New: text(to)})
		case strings.HasPrefix(k, "-"):
			out = append(out, wal.Message{Kind: wal.MsgDelete, RelID: 1, OldKind: 'K', Old: text(k[1:])})
		case strings.HasPrefix(k, "other:"):
			out = append(out, wal.Message{Kind: wal.MsgInsert, RelID: 2, New: text(k[6:])})
		default:
			out = append(out, wal.Message{Kind: wal.MsgInsert, RelID: 1, New: text(k)})
		}
	}
	return append(out, wal.Message{Kind: wal.MsgCommit, Time: time})
}

func relationMessage(id uint32, name string) wal.Message {
	return wal.Message{Kind: wal.MsgRelation, Rel: &wal.Relation{
		ID: id, Table: topology.TableName{Schema: "public", Name: name}, Columns: []wal.RelColumn{{Name: "k", Key: true}},
	}}
}

// TestReplayFilters has F = n1, S = n2, a gap of (100, 200], and T's progress at 150
// after an earlier attempt.
func TestReplayFilters(t *testing.T) {
	table1 := topology.TableName{Schema: "public", Name: "t"}
	for name, c := range map[string]struct {
		stream    [][]wal.Message
		committed bool
		applied   []string
		touched   string
		fails     string
		repeats   bool
	}{
		"the gap, and of it what is missing": {
			stream:  [][]wal.Message{tx("F", 100, 1, "a"), tx("F", 120, 2, "b"), tx("F", 160, 3, "c"), tx("F", 200, 4, "d"), tx("F", 210, 5, "e")},
			applied: []string{"begin 160 at 3", "I c", "commit", "begin 200 at 4", "I d", "commit"},
			touched: "b:true c:true d:true",
		},
		"other origins and the source's own are not carried": {
			stream:  [][]wal.Message{tx("", 0, 1, "a"), tx("G", 160, 2, "b"), tx("F", 160, 3, "c")},
			applied: []string{"begin 160 at 3", "I c", "commit"},
			touched: "c:true",
		},
		"tables that T does not have from F are left out": {
			stream: [][]wal.Message{tx("F", 160, 3, "other:x"), tx("F", 170, 4, "other:x", "c")},
			// A transaction without changes for T is not begun.
			applied: []string{"commit", "begin 170 at 4", "I c", "commit"},
			touched: "c:true",
		},
		"deletions of touched rows are remembered with their authors": {
			stream: [][]wal.Message{
				tx("", 0, 1, "-a"), tx("F", 160, 2, "a", "b", "c"), tx("", 0, 3, "-a"), tx("G", 9, 4, "-b"), tx("", 0, 5, "-x"),
			},
			applied: []string{"begin 160 at 2", "I a", "I b", "I c", "commit"},
			touched: "a:true@3n2 b:true@4n3 c:true",
		},
		"a row that is moved on is followed": {
			stream:  [][]wal.Message{tx("F", 160, 2, "a"), tx("", 0, 3, "a>b"), tx("", 0, 4, "b>c")},
			applied: []string{"begin 160 at 2", "I a", "commit"},
			touched: "a:true@3n2 b:false@4n2 c:false",
		},
		"F's own deletion counts until F writes the row again": {
			stream:  [][]wal.Message{tx("F", 160, 2, "-a", "-b"), tx("F", 170, 3, "a"), tx("F", 180, 4, "a>c")},
			applied: []string{"begin 160 at 2", "D a", "D b", "commit", "begin 170 at 3", "I a", "commit", "begin 180 at 4", "U a", "commit"},
			touched: "a:true@4n1 b:false@2n1 c:false",
		},
		"a transaction at the progress that was committed": {
			stream: [][]wal.Message{tx("F", 150, 2, "a")}, committed: true, touched: "a:true",
		},
		"a transaction at the progress that was not": {
			stream:  [][]wal.Message{tx("F", 150, 2, "a")},
			applied: []string{"begin 150 at 2", "I a", "commit"}, touched: "a:true",
		},
		"positions that come twice": {
			stream: [][]wal.Message{tx("F", 160, 2), tx("F", 160, 3)}, fails: "do not increase",
		},
		"what S has repeated after a crash is carried once": {
			stream:  [][]wal.Message{tx("F", 160, 2, "a"), tx("F", 170, 3, "b"), tx("F", 160, 2, "a"), tx("F", 170, 3, "b"), tx("F", 180, 4, "c")},
			repeats: true,
			applied: []string{"begin 160 at 2", "I a", "commit", "begin 170 at 3", "I b", "commit", "begin 180 at 4", "I c", "commit"},
			touched: "a:true b:true c:true",
		},
		"positions that were used twice where S repeats": {
			stream: [][]wal.Message{tx("F", 160, 2), tx("F", 160, 3)}, repeats: true, fails: "do not increase",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := &script{messages: []wal.Message{relationMessage(1, "t"), relationMessage(2, "other")}}
			for _, m := range c.stream {
				s.messages = append(s.messages, m...)
			}
			gap := Gap{
				Origin: "n1", Source: "n2", SourceOrigin: "F", Floor: 100, Watermark: 200,
				Tables: []topology.TableName{table1}, Authors: map[string]string{"F": "n1", "G": "n3"},
				Repeats: c.repeats,
			}
			r := newReplay(gap, "n3", 150, s, func(_ context.Context, name topology.TableName) (*schema.Table, error) {
				return &schema.Table{Name: name, Columns: []schema.Column{{Name: "k"}}, Keys: []schema.UniqueIndex{{Columns: []schema.KeyColumn{{Name: "k"}}}}}, nil
			})
			r.committed = func(context.Context, int64, int) (bool, error) { return c.committed, nil }
			err := r.run(t.Context(), wal.NewReader(s))
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Fatalf("error is %v, want %q", err, c.fails)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.applied, s.applied); diff != "" {
				t.Errorf("applied (-want +got):\n%s", diff)
			}
			var parts []string
			for k, e := range sorted(t, r.touched, table1) {
				part := fmt.Sprintf("%s:%v", k, e.Inserted)
				if e.Tombstone != nil {
					part += fmt.Sprintf("@%d%s", e.Tombstone.At, e.Tombstone.Author)
				}
				parts = append(parts, part)
			}
			if diff := cmp.Diff(c.touched, strings.Join(parts, " ")); diff != "" {
				t.Errorf("touched (-want +got):\n%s", diff)
			}
		})
	}
}

// sorted returns a table's touches in the order of their keys.
func sorted(t *testing.T, touched *keyset.Touched, name topology.TableName) iter.Seq2[string, *keyset.Row] {
	t.Helper()
	all := map[string]*keyset.Row{}
	if tab := touched.Tables[name]; tab != nil {
		err := touched.Each(tab, func(id string, e *keyset.Row) error {
			all[strings.Join(keyset.DecodeKey(id), ",")] = e
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return func(yield func(string, *keyset.Row) bool) {
		for _, key := range slices.Sorted(maps.Keys(all)) {
			if !yield(key, all[key]) {
				return
			}
		}
	}
}

func (s *script) Record(context.Context, wal.Tuple) error { return nil }

func (s *script) KeepOrder(context.Context, wal.After, bool) error { return nil }

func (s *script) Subscribed(context.Context, topology.TableName) (bool, error) { return false, nil }

func (s *script) Run(context.Context, apply.Queued) error { return nil }
