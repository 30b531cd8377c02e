package saved

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/repair/gate"
	"healer/internal/sql/keyset"
	"healer/topology"
)

var table = topology.TableName{Schema: "public", Name: "caf\xe9"}

func version(key string) gate.Saved {
	return gate.Saved{
		Table: table, KeyColumns: []string{"id"}, Key: keyset.Key{key}, Copies: 2, Node: "n1", Fate: gate.Deleted, Reason: "why",
		Author: "n2", At: time.UnixMicro(1234567), Columns: []string{"id", "\xff", "null", "empty"},
		Values: [][]byte{[]byte(key), []byte("{\n\x00\xfe"), nil, {}}, Stands: "\x80", Compared: []string{"id"}, SavedAt: time.Unix(9, 0).UTC(),
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newStore(t *testing.T) *Store {
	return &Store{Dir: filepath.Join(t.TempDir(), "state", "repairs"), Keep: time.Hour, MaxBytes: 1 << 30}
}

// save makes a repair with a batch for each key.
func save(t *testing.T, s *Store, keys ...string) (id string) {
	t.Helper()
	w := s.Writer(topology.Repair{})
	for _, k := range keys {
		must(t, w.Save([]gate.Saved{version(k)}))
	}
	return w.Saved().ID
}

func read(dir, id string) (all []gate.Saved, err error) {
	f, err := Open(dir, id)
	if err == nil {
		err = f.Each(table, func(v gate.Saved) error { all = append(all, v); return nil })
	}
	return all, err
}

func code(err error) string {
	if f, ok := errors.AsType[*topology.Fault](err); ok {
		return f.Code
	}
	return ""
}

func TestVersionsComeBackAsTheyWere(t *testing.T) {
	s := newStore(t)
	w := s.Writer(topology.Repair{})
	must(t, errors.Join(w.Save(nil), s.Prune()))
	if _, err := os.Stat(filepath.Dir(s.Dir)); err == nil || w.Saved() != nil {
		t.Fatal("something was made before there was a version")
	}
	other, narrow := version("2"), version("3")
	other.Table.Name, narrow.Columns, narrow.Values = "other", narrow.Columns[:1], narrow.Values[:1]
	must(t, w.Save([]gate.Saved{other, version("\xe9"), narrow}))
	got, err := read(s.Dir, w.Saved().ID)
	if diff := cmp.Diff([]gate.Saved{version("\xe9"), narrow}, got); diff != "" || err != nil {
		t.Error(err, diff)
	}
	listed, err := List(s.Dir, 10)
	if diff := cmp.Diff([]topology.Repair{*w.Saved()}, listed); diff != "" || err != nil {
		t.Error(err, diff)
	}
	for path, want := range map[string]fs.FileMode{s.Dir: 0o700, pathOf(s.Dir, w.Saved().ID): 0o600} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v", path, info, err)
		}
	}
	if _, err := Open(s.Dir, "../repairs/"+w.Saved().ID); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a path as the ID: %v", err)
	}
}

func TestATornEndIsLeftOutAndDamageIsReported(t *testing.T) {
	s := newStore(t)
	id := save(t, s, "first", "second")
	whole, err := os.ReadFile(pathOf(s.Dir, id))
	must(t, err)
	second := bytes.LastIndex(whole, []byte(`{"schema"`))
	for cut := second; cut < len(whole); cut += 7 {
		for _, zeros := range []int{0, len(whole) - cut} {
			must(t, os.WriteFile(pathOf(s.Dir, id), append(whole[:cut:cut], make([]byte, zeros)...), 0o600))
			if got, err := read(s.Dir, id); err != nil || len(got) != 1 {
				t.Fatalf("cut at %d, with %d zeros: %d versions, %v", cut, zeros, len(got), err)
			}
		}
	}
	for _, key := range []string{"first", "second"} {
		must(t, os.WriteFile(pathOf(s.Dir, id), bytes.Replace(whole, []byte(key), bytes.ToUpper([]byte(key)), 1), 0o600))
		if _, err := read(s.Dir, id); code(err) != "repair_damaged" {
			t.Errorf("the %s batch is changed: %v", key, err)
		}
	}
}

func TestAFullStoreRefusesUntilARepairIsOld(t *testing.T) {
	s := newStore(t)
	id := save(t, s, "1")
	s = &Store{Dir: s.Dir, Keep: time.Hour, MaxBytes: s.used * 3 / 2}
	w, more := s.Writer(topology.Repair{}), []gate.Saved{version("2")}
	if err := w.Save(more); code(err) != "repairs_full" || w.Saved() != nil {
		t.Fatalf("it is full: %v", err)
	}
	must(t, os.Chtimes(pathOf(s.Dir, id), time.Time{}, time.Now().Add(-2*time.Hour)))
	must(t, w.Save(more))
	if ids, _ := IDs(s.Dir); len(ids) != 1 || ids[0] == id {
		t.Errorf("left are %v", ids)
	}
	must(t, os.RemoveAll(s.Dir))
	if err := w.Save(more); code(err) != "repair_not_saved" {
		t.Errorf("its file is gone: %v", err)
	}
}

func TestVersionsOfARowComeTogether(t *testing.T) {
	s := newStore(t)
	w := s.Writer(topology.Repair{})
	const rows = 5 * rowsAtOnce / 2
	for _, node := range []string{"n1", "n2"} {
		batch := make([]gate.Saved, rows)
		for i := range batch {
			batch[i] = gate.Saved{Table: table, Key: keyset.Key{strconv.Itoa(i)}, Node: node}
		}
		must(t, w.Save(batch))
	}
	f, err := Open(s.Dir, w.Saved().ID)
	must(t, err)
	counted := map[string]int{}
	must(t, f.byRow(table, 2, func(some []gate.Saved) error {
		nodes := map[string]string{}
		for _, v := range some {
			nodes[v.Key[0]] += v.Node
		}
		for _, n := range nodes {
			counted[n]++
		}
		counted["calls"]++
		return nil
	}))
	if diff := cmp.Diff(map[string]int{"n1n2": rows, "calls": 4}, counted); diff != "" {
		t.Error(diff)
	}
}

func TestHaving(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	repair := func(node string, reasons ...string) string {
		w := s.Writer(topology.Repair{Node: node})
		for _, reason := range reasons {
			v := version("1")
			v.Reason = reason
			must(t, w.Save([]gate.Saved{v}))
		}
		return w.Saved().ID
	}
	want := []string{repair("n1", "other", "sought")}
	repair("n1", "other")
	repair("n2", "sought")
	got, err := Having(s.Dir, "sought", func(r topology.Repair) bool { return r.Node == "n1" })
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}
