package health

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/planner"
)

func TestOpenEndpoints(t *testing.T) {
	t.Parallel()
	open := []string{"can send commands", "can read reports", "forge events"}
	for _, c := range []struct {
		host, node, file string
		want             []string
	}{
		{"127.0.0.", "", "", nil},
		{"127.0.0.", ", listen: 0.0.0.0", "", open},
		{"192.0.2.", "", "", open},
		{"192.0.2.", "", "secrets: secrets", nil},
		{"192.0.2.", "", "gossip: {keys: /k}\napi: {reader_token_file: /r}\nnats: {token_file: /n}", []string{"tokens are sent to the API", "tokens are sent to NATS"}},
	} {
		text := "cluster: app\nnodes:\n"
		for _, i := range []string{"1", "2"} {
			text += fmt.Sprintf("  - {name: n%s, dsn: x, gossip: '%s:1', api: '%[2]s:2', nats: {client: '%[2]s:3', cluster: '%[2]s:4'}%s}\n", i, c.host+i, c.node)
		}
		cfg, err := config.Parse("healer.yaml", []byte(text+c.file), nil)
		if err != nil {
			t.Fatal(err)
		}
		got := openEndpoints(Facts{Config: *cfg})
		if len(got) != len(c.want) {
			t.Fatalf("%d entries: want %d", len(got), len(c.want))
		}
		for i, p := range got {
			if said, want := p.Detail, c.want[i]; !strings.Contains(said, want) {
				t.Fatalf("%q lacks %q", said, want)
			}
		}
	}
}

func TestCertificatesThatExpire(t *testing.T) {
	t.Parallel()
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	in := func(days int) api.Certificate { return api.Certificate{NotAfter: now.AddDate(0, 0, days)} }
	expired := x509.CertificateInvalidError{Reason: x509.Expired, Cert: &x509.Certificate{NotAfter: in(-1).NotAfter}}
	got := certificates(Facts{
		World: planner.World{Now: now}, Config: config.Config{Witnesses: []config.Witness{{Name: "a"}, {Name: "b"}, {Name: "c"}}},
		Agents:  map[string]api.Status{"a": {Certificates: []api.Certificate{in(31), {}}}, "b": {Certificates: []api.Certificate{in(90), in(29)}}},
		Refused: map[string]error{"c": &tls.CertificateVerificationError{Err: expired}},
	})
	if len(got) != 2 {
		t.Fatalf("%d entries: want %d", len(got), 2)
	}
	if said, want := got[0].Detail, "b: the agent's certificate expires on 2030-01-30"; !strings.Contains(said, want) {
		t.Fatalf("%q lacks %q", said, want)
	}
	if said, want := got[1].Detail, "c: the agent's certificate expired on 2029-12-31"; !strings.Contains(said, want) {
		t.Fatalf("%q lacks %q", said, want)
	}
}
