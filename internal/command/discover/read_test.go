package discover

import (
	"strings"
	"testing"

	"healer/postgres/conninfo"
)

func TestUnusableDSNNamesNoNode(t *testing.T) {
	t.Parallel()
	_, err := read(t.Context(), conninfo.Params{{Key: "host", Value: "127.0.0.1"}, {Key: "port", Value: "x"}})
	if err == nil || !strings.Contains(err.Error(), "port") || strings.Contains(err.Error(), "node") {
		t.Errorf("got %v, want an error about the port alone", err)
	}
}
