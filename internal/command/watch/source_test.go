package watch

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestFlagsForTLSAndTokenApplyWithAFile(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef0123456789abcdef"
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+token {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"cluster": "app", "agent": "n1", "state": "healthy"}`)
	})
	server := httptest.NewTLSServer(agent)
	defer server.Close()
	write := func(content string) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	ca := write(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	file := write(fmt.Sprintf(`
cluster: app
nats: {url: "nats://127.0.0.1:4222"}
nodes: [{name: n1, dsn: "host=127.0.0.1 dbname=app", gossip: "127.0.0.1:7941", api: %q}]
`, server.Listener.Addr()))

	cmd := Command(nil, nil)
	if err := cmd.ParseFlags([]string{"--config", file, "--ca-file", ca, "--token-file", write(token)}); err != nil {
		t.Fatal(err)
	}
	from, err := sourceOf(cmd, file, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := from.ask(t.Context()); got.status == nil {
		t.Errorf("no answer from %v", got.silent)
	}
}
