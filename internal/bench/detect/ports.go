package main

import (
	"context"
	"net/netip"

	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
)

// place is the address of a plain member.
type place struct {
	host string
	port int
}

// memberPlaces returns the addresses of each group's members, by node: on their hosts, or
// on ports of this machine that are free for TCP and UDP.
func memberPlaces(ctx context.Context, nodes []string, hosts map[string]*localnet.Host, groups int) ([]map[string]place, error) {
	out := make([]map[string]place, groups)
	var free []place
	if hosts == nil {
		var err error
		free, err = freePlaces(ctx, groups*len(nodes))
		if err != nil {
			return nil, err
		}
	}
	for i := range out {
		out[i] = map[string]place{}
		for _, n := range nodes {
			if hosts != nil {
				out[i][n] = place{hosts[n].Addr(), 9000 + i}
			} else {
				out[i][n], free = free[0], free[1:]
			}
		}
	}
	return out, nil
}

// freePlaces finds ports that are free now. Each is held until all are found, so that none is found twice.
func freePlaces(ctx context.Context, count int) ([]place, error) {
	var out []place
	for range count {
		addr, release, err := localpg.LeaseAddr(ctx)
		if err != nil {
			return nil, err
		}
		defer release()
		at, err := netip.ParseAddrPort(addr)
		if err != nil {
			return nil, err
		}
		out = append(out, place{at.Addr().String(), int(at.Port())})
	}
	return out, nil
}
