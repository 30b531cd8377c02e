package datadir

import (
	"encoding/json"
	"os"
	"testing"

	"healer/control"
	"healer/internal/lab/compat"
)

// TestEarlierDataDirectory: an agent can use the files of an earlier version.
func TestEarlierDataDirectory(t *testing.T) {
	t.Parallel()
	recorded := func(name string) []byte {
		raw, err := os.ReadFile("testdata/compat/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	compat.Check(t, recorded("agent.json"), decoded[owner], encoded[owner])
	compat.Check(t, recorded("control.json"), decoded[[]control.Entry], encoded[[]control.Entry])
}

func decoded[T any](b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

func encoded[T any](v T) ([]byte, error) { return json.Marshal(v) }
