package api_test

import (
	"context"
	"errors"
	"net/http"
	"testing"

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
