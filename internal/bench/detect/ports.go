package main

import (
	"context"
	"net/netip"

	"healer/internal/lab/localpg"
)

// place is the address of a plain member.
type place struct {
	host string
	port int
}

// memberPlaces returns the addresses of each group's members, by node: on their hosts, or
// on ports of this machine that are free now. Each port is held until all are found, so that none is found twice.
func memberPlaces(ctx context.Context, nodes []string, hosts network, groups int) ([]map[string]place, error) {
	out := make([]map[string]place, groups)
	for i := range out {
		out[i] = map[string]place{}
		for _, n := range nodes {
			if host := hosts[n]; host != nil {
				out[i][n] = place{host.Addr(), 9000 + i}
				continue
			}
			addr, release, err := localpg.LeaseAddr(ctx)
			if err != nil {
				return nil, err
			}
			defer release()
			at := netip.MustParseAddrPort(addr)
			out[i][n] = place{at.Addr().String(), int(at.Port())}
		}
	}
	return out, nil
}
