package engine

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/postgres"
	"healer/postgres/links"
	"healer/topology"
)

// plain is a dialect of which only the name and the oldest version matter.
type plain struct {
	Dialect
	extension string
}

func (p plain) Extension() string                            { return p.extension }
func (plain) Oldest() (int, string)                          { return 160000, "it needs" }
func (plain) Findings(Subscription, bool) []topology.Finding { return nil }

func TestParseHistory(t *testing.T) {
	got, err := parseHistory("1\t0/3000148\tno recovery target specified\n\n# note\n2\t1/A0000000\tbefore 2024\n")
	want := []topology.Fork{{Timeline: 1, SwitchLSN: 0x3000148}, {Timeline: 2, SwitchLSN: 0x1A0000000}}
	if err != nil || !cmp.Equal(got, want) {
		t.Errorf("%v %v", got, err)
	}
	for _, bad := range []string{"1", "x\t0/1\ty", "1\t01\ty"} {
		if _, err := parseHistory(bad); err == nil {
			t.Errorf("%q: no error", bad)
		}
	}
}

func TestMergeIsAUnion(t *testing.T) {
	a := topology.TableName{Schema: "s", Name: "a"}
	p := published{
		{TableName: a, Publication: "x", Filter: "k > 1", Insert: true},
		{TableName: a, Publication: "y", Filter: "k < 0", Delete: true},
	}
	got, ok := p.union()
	want := shape{TableName: a, Publication: "x", Filter: "(k > 1) OR (k < 0)", Insert: true, Delete: true}
	if !ok || !cmp.Equal(got, want) {
		t.Errorf("%+v %v", got, ok)
	}
	p = append(p, shape{TableName: a, Publication: "z", Update: true})
	if got, _ := p.union(); got.Filter != "" || !got.Update {
		t.Errorf("%+v", got)
	}
	if _, ok := published(nil).union(); ok {
		t.Error("a table nobody publishes")
	}
}

func TestTablesNotCopiedAreReported(t *testing.T) {
	c := catalog{Subscriptions: []Subscription{{Name: "s", Enabled: true, Owned: true, Forwards: "none", Unready: 2}}}
	n := topology.NodeState{Subscriptions: []topology.Subscription{{Name: "s", Provider: "n2"}}}
	got := subscriptionFindings(plain{}, c, n)
	if len(got) != 1 || got[0].Code != "table_copy" || got[0].Blocking {
		t.Errorf("%+v", got)
	}
}

func TestOldServerBlocks(t *testing.T) {
	f := nodeDialect{Dialect: plain{}}.unsupported(base{Version: 150013})
	if f == nil || !f.Blocking || f.Code != "version" || !strings.Contains(f.Detail, "PostgreSQL 15") {
		t.Errorf("%+v", f)
	}
	f = nodeDialect{Dialect: plain{extension: "x"}}.unsupported(base{Version: 160000, Super: true})
	if f == nil || !f.Blocking || f.Code != "engine_missing" {
		t.Errorf("%+v", f)
	}
	if f := (nodeDialect{Dialect: plain{extension: "x"}}).unsupported(base{Version: 160000, Super: true, Extensions: []string{"x"}}); f != nil {
		t.Errorf("%+v", f)
	}
}

// Subscriptions of PostgreSQL's own take precedence over an installed extension.
func TestEngineFromCatalogs(t *testing.T) {
	own, x := plain{}, plain{extension: "x"}
	for name, tc := range map[string]struct {
		of   []Dialect
		b    base
		want Dialect
	}{
		"named in the file":        {[]Dialect{x}, base{Subscribes: true}, x},
		"by its extension":         {[]Dialect{own, x}, base{Extensions: []string{"plpgsql", "x"}}, x},
		"by its subscriptions":     {[]Dialect{own, x}, base{Extensions: []string{"x"}, Subscribes: true}, own},
		"with nothing to tell yet": {[]Dialect{own, x}, base{Extensions: []string{"plpgsql"}}, own},
	} {
		if got := (&Engine{dialects: tc.of}).choose(tc.b); got != tc.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// Entries of earlier releases are read, and do not count as proved.
func TestProvidersAreRemembered(t *testing.T) {
	const earlier = "n1/16384/s@d29b67893f59dec9" // as they wrote it
	if got := key("n1", Subscription{Name: "s", ID: 16384, ConnInfo: "host=10.0.0.2 port=5433 dbname=app user=x password=y"}); got != earlier {
		t.Errorf("key %s", got)
	}
	sub := Subscription{Name: "s#7", ID: 16384, ConnInfo: "host=10.0.0.2 port=5433 dbname=app user=x password=y"}
	proved := map[string]links.Memory{key("n1", sub): {Provider: "n2", System: 77}, earlier: {Provider: "n3"}}
	written := remembered(proved)
	if got := recalled(written); !cmp.Equal(got, proved) {
		t.Errorf("%v is read as %v", written, got)
	}
	for _, other := range []string{"host=10.0.0.3 port=5433 dbname=app", "host=10.0.0.2 port=5433 dbname=app hostaddr=10.0.0.3", "host=10.0.0.2 dbname=app", ""} {
		sub.ConnInfo = other
		if _, ok := proved[key("n1", sub)]; ok {
			t.Errorf("%q is no new question", other)
		}
	}
}

// If no node can be read in time, a connection string with the same address as a DSN
// decides.
func TestProviderByConnectionString(t *testing.T) {
	servers := map[string]*postgres.Server{}
	for name, dsn := range map[string]string{"n1": "host=h port=1 dbname=app", "n2": "host=h port=2 dbname=app", "n3": "host=i port=3 dbname=app"} {
		s, err := postgres.Open(name, dsn)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		servers[name] = s
	}
	silent := func(context.Context, *postgres.Server) (reading, error) { return reading{}, errors.New("no answer") }
	p := newProviders(servers, nil, silent, slog.New(slog.DiscardHandler))
	t.Cleanup(p.close)
	for dsn, want := range map[string]string{
		"host=h port=2 dbname=app user=x": "n2", "host=localhost port=2 dbname=app": "", "host=h port=1 dbname=app": "", "host=h port=9 dbname=app": "",
	} {
		sub := Subscription{Name: "s", ID: 1, ConnInfo: dsn}
		p.learn(t.Context(), "n1", []Subscription{sub}, nil)
		if got := p.of("n1", sub); got != want {
			t.Errorf("%s: provider %q, want %q", dsn, got, want)
		}
	}
}

func TestProofIsKeptUntilAnotherSubscriptionTakesItsPlace(t *testing.T) {
	old := Subscription{Name: "from_n2", ID: 1, ConnInfo: "host=tunnel port=1"}
	recreated := Subscription{Name: "from_n2", ID: 2, ConnInfo: old.ConnInfo}
	for name, tc := range map[string]struct {
		seen []Subscription
		want string
	}{
		"an empty server answers":       {nil, "n2"},
		"a server of another cluster":   {[]Subscription{{Name: "other", ID: 1, ConnInfo: "host=other"}}, "n2"},
		"it is redirected":              {[]Subscription{{Name: old.Name, ID: old.ID, ConnInfo: "host=other"}}, ""},
		"another one reads from n2 now": {[]Subscription{recreated}, ""},
	} {
		proof := links.Memory{Provider: "n2", System: 7}
		p := newProviders(map[string]*postgres.Server{"n1": {}, "n2": {}}, nil, nil, slog.New(slog.DiscardHandler))
		p.adopt(map[string]links.Memory{key("n1", old): proof, key("n1", recreated): proof})
		p.note("n1", tc.seen, nil)
		if got := p.of("n1", old); got != tc.want {
			t.Errorf("%s: provider %q, want %q", name, got, tc.want)
		}
		p.close()
	}
}
