package keyset

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"healer/topology"
)

// contents returns all keys of a set, whether on disk or not.
func contents(t rapid.TB, set *Touched) map[string]string {
	out := map[string]string{}
	for name, tab := range set.Tables {
		if err := set.Each(tab, func(id string, e *Row) error {
			k := name.String() + fmt.Sprint(DecodeKey(id))
			if _, twice := out[k]; twice {
				t.Errorf("%s comes twice", k)
			}
			tombstone := "none"
			if e.Tombstone != nil {
				tombstone = fmt.Sprint(*e.Tombstone)
			}
			out[k] = fmt.Sprint(e.Inserted, e.Holders, e.Taken, tombstone, e.LostClash != nil)
			if e.LostClash != nil {
				out[k] += fmt.Sprint(*e.LostClash)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// TestSpilledKeysAreThoseInMemory applies one gap to a set in memory, and to others that
// are so small that they spill and divide their files.
func TestSpilledKeysAreThoseInMemory(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		sets := []*Touched{New()}
		for range 2 {
			sets = append(sets, NewIn(Spill{Dir: dir, Bytes: rapid.IntRange(200, 4000).Draw(t, "bytes")}))
		}
		defer func() {
			for _, s := range sets {
				if err := s.Close(); err != nil {
					t.Error(err)
				}
			}
			if left, _ := os.ReadDir(dir); len(left) > 0 {
				t.Errorf("%d files are left", len(left))
			}
		}()
		touchAll(t, sets)
		want := contents(t, sets[0])
		for _, s := range sets[1:] {
			if diff := cmp.Diff(want, contents(t, s)); diff != "" {
				t.Fatalf("the spilled set differs (-memory +spilled):\n%s", diff)
			}
			if s.Len() < len(want) {
				t.Errorf("it counts %d keys of %d", s.Len(), len(want))
			}
		}
		both, err := Merge(sets[1:])
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, contents(t, both)); diff != "" {
			t.Fatalf("the union of equal sets differs (-memory +union):\n%s", diff)
		}
		if err := both.Close(); err != nil {
			t.Error(err)
		}
	})
}

// touchAll applies the same changes to all sets.
func touchAll(t *rapid.T, sets []*Touched) {
	tables := []topology.TableName{{Schema: "public", Name: "a"}, {Schema: "public", Name: "b"}}
	for at := range rapid.IntRange(1, 200).Draw(t, "changes") {
		name := rapid.SampledFrom(tables).Draw(t, "table")
		key := Key{strconv.Itoa(rapid.IntRange(0, 60).Draw(t, "key")), rapid.SampledFrom([]string{"", "x", "\x00"}).Draw(t, "part")}
		kind := rapid.SampledFrom([]string{"insert", "update", "delete", "foreign delete", "left out", "taken"}).Draw(t, "kind")
		by := Stamp{At: int64(at) + rapid.Int64Range(-5, 5).Draw(t, "skew"), Author: "n1"}
		for _, s := range sets {
			if kind == "foreign delete" {
				by.Author = "n3"
				if e := s.Find(name, key); e != nil {
					e.Deleted(by)
				}
				continue
			}
			if kind == "taken" {
				s.Take("n4", name, []string{"k", "part"}, []Key{key})
				continue
			}
			s.Note(s.Table(name, []string{"k", "part"}), []byte(key.Encode()), "n2", kind == "insert", kind == "delete", by)
			if kind == "left out" {
				s.Add(name, []string{"k", "part"}, key, "n2").NoteLostClash(LostClash{Write: by, To: Stamp{At: by.At + 1, Author: "n3"}})
			}
		}
	}
	for _, s := range sets {
		if s.Err != nil {
			t.Fatal(s.Err)
		}
	}
}

func TestRemoveSpilledTakesOnlyItsOwn(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data [old") // not a valid glob pattern
	for _, name := range []string{"touched-1/a", "touched-2/b", "journal/c"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := RemoveSpilled(dir); err != nil {
		t.Fatal(err)
	}
	left, err := fs.Glob(os.DirFS(dir), "*")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"journal"}, left); diff != "" {
		t.Errorf("left (-want +got):\n%s", diff)
	}
}

func TestSpillReportsBadDirectory(t *testing.T) {
	s := NewIn(Spill{Dir: filepath.Join(t.TempDir(), "missing"), Bytes: 1})
	for i := range 3 {
		s.Add(topology.TableName{Schema: "public", Name: "t"}, []string{"id"}, Key{strconv.Itoa(i)}, "n2")
	}
	if s.Err == nil {
		t.Fatal("keys were spilled into a directory that does not exist")
	}
	if err := s.Each(s.Tables[topology.TableName{Schema: "public", Name: "t"}], func(string, *Row) error { return nil }); err == nil {
		t.Error("the keys are read as if nothing had happened")
	}
}
