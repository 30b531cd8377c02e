package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/topology"
)

// fakeRoles is a node that is two mebibytes behind.
type fakeRoles struct {
	api.Source
	follower bool
}

func (f fakeRoles) Check(_ string, primary bool, maxLag *uint64) string {
	switch {
	case maxLag != nil && *maxLag < 2<<20:
		return "it lags"
	case primary && f.follower:
		return "the primary is n2"
	}
	return ""
}

func (fakeRoles) Switchover(_ context.Context, r api.SwitchoverRequest) (api.Switched, error) {
	if r.Node == "n9" {
		return api.Switched{}, &topology.Fault{Code: "node_unknown", Err: errors.New("no such node")}
	}
	return api.Switched{From: "n2", To: r.Node, DryRun: r.DryRun}, nil
}

// TestChecksOfLoadBalancers: they need no token, whatever the method, and lag is read as Patroni reads it.
func TestChecksOfLoadBalancers(t *testing.T) {
	secret := func() (string, error) { return "s3cret", nil }
	srv := serve(t, api.Options{Source: fakeRoles{Source: &source{s: healthy()}, follower: true}, Token: secret, ReaderToken: secret})
	for path, want := range map[string]int{
		"/writable": 200, "/primary": 503,
		"/writable?lag=2097152": 200, "/writable?lag=2097151": 503, "/writable?lag=0": 503,
		"/writable?lag=2MB": 200, "/writable?lag=2047kB": 503, "/writable?lag=0.5GB": 200, "/writable?lag=2%20MB": 200,
		"/writable?lag=": 400, "/writable?lag=-1": 400, "/writable?lag=5s": 400, "/writable?lag=NaN": 400, "/writable?lag=1e30": 400,
	} {
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
			req, err := http.NewRequestWithContext(t.Context(), method, "http://"+srv.Addr()+path, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			if res, body := do(t, req); res.StatusCode != want {
				t.Errorf("%s %s: %d, want %d: %s", method, path, res.StatusCode, want, body)
			}
		}
	}
}

// listeningRoles keeps who has asked last, and what that one has said.
type listeningRoles struct {
	fakeRoles
	said chan string
}

func (l listeningRoles) Said(by string, elsewhere bool) { l.said <- fmt.Sprint(by != "", elsewhere) }

func TestWhatLoadBalancersSay(t *testing.T) {
	roles := listeningRoles{fakeRoles{Source: &source{s: healthy()}}, make(chan string, 1)}
	srv := serve(t, api.Options{Source: roles})
	for _, c := range [][3]string{
		{"/primary", "", "true false"},
		{"/primary?watch", "", "false false"},
		{"/primary", "DOWN; address=10.0.0.2; port=5432; name=primary/n2; node=lb; weight=1/1; scur=0/3; qcur=0", "true true"},
		{"/primary", "DOWN 0/1; name=primary/n2; node=lb; weight=1/0; scur=0/0; qcur=0", "true false"},
		{"/primary", "UP 2/3; name=primary/n2; node=lb; weight=1/1; scur=0/0; qcur=0", "true false"},
		{"/primary", "UP; name=primary/n2; node=lb; weight=1/2; scur=0/0; qcur=0", "true true"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodOptions, "http://"+srv.Addr()+c[0], http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Haproxy-Server-State", c[1])
		do(t, req)
		if got := <-roles.said; got != c[2] {
			t.Errorf("%v: named, elsewhere: %s", c, got)
		}
	}
}

func TestLackOfAPrimaryCountsWhereClientsFollowIt(t *testing.T) {
	for vacant, want := range map[time.Duration]api.State{0: api.Healthy, time.Second: api.Degraded, time.Minute: api.Critical} {
		s := healthy()
		s.Primary = &api.Primary{Why: "no node is writable", Vacant: api.Duration(vacant)}
		if state, reasons := api.Assess(s); state != want || vacant > 0 && !strings.Contains(reasons[0], s.Primary.Why) {
			t.Errorf("after %s: %s, %v", vacant, state, reasons)
		}
	}
}
