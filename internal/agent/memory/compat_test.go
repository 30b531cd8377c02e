package memory

import (
	"encoding/json"
	"log/slog"
	"os"
	"testing"

	"healer/internal/lab/compat"
)

// TestEarlierMemory: an agent can use the files of an earlier version.
func TestEarlierMemory(t *testing.T) {
	t.Parallel()
	recorded := func(name string) []byte {
		raw, err := os.ReadFile("testdata/compat/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	compat.Check(t, recorded("memory.json"), decoded[remembered], encoded[remembered], "nodes", "confirmed", "providers", "feeds", "feeds/*", "lives", "sightings", "ends")

	m, err := Open("testdata/compat/memory.json", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if n3 := m.Node("n3"); !n3.Identity.Known() || n3.Flushed == 0 || len(n3.Confirmed) != 2 || len(m.Providers()) != 6 || len(m.Lives()) != 3 {
		t.Errorf("of n3 it knows %+v, of subscriptions %v, of lives %v", n3, m.Providers(), m.Lives())
	}
}

func decoded[T any](b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

func encoded[T any](v T) ([]byte, error) { return json.Marshal(v) }
