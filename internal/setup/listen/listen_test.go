package listen_test

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"healer/internal/setup/listen"
	"healer/topology"
)

// host is a host with these names in its hosts file and the address own.
func host(own string, names map[string]string) listen.Host {
	return listen.Host{
		Lookup: func(_ context.Context, name string) (ips []netip.Addr, err error) {
			if names[name] == "" {
				return nil, errors.New("no such host")
			}
			for ip := range strings.FieldsSeq(names[name]) {
				ips = append(ips, netip.MustParseAddr(ip))
			}
			return ips, nil
		},
		Toward: func(_ context.Context, to netip.Addr) (netip.Addr, error) {
			if own == "" {
				return netip.Addr{}, errors.New("network is unreachable")
			}
			if to.IsLoopback() {
				return to, nil
			}
			return netip.MustParseAddr(own), nil
		},
		Has: func(_ context.Context, ip netip.Addr) error {
			if ip.String() != own && !ip.IsLoopback() {
				return errors.New("cannot assign requested address")
			}
			return nil
		},
	}
}

func TestPlace(t *testing.T) {
	t.Parallel()
	const own = "10.0.0.1"
	for name, c := range map[string]struct {
		names  map[string]string
		own    string // the host's address; 10.0.0.1 without
		addr   string
		others string
		listen string
		bind   string
		found  string // where others find it; bind without
		code   string
	}{
		"an address":              {addr: "10.0.0.1:7", others: "10.0.0.2:7", bind: "10.0.0.1:7"},
		"a name with its address": {names: map[string]string{"db1": own}, addr: "db1:7", others: "10.0.0.2:7", bind: "10.0.0.1:7"},
		"a hosts file that has the own name at loopback": {
			names: map[string]string{"db1": "127.0.1.1", "db2": "10.0.0.2"}, addr: "db1:7", others: "db2:7", bind: "0.0.0.0:7", found: "10.0.0.1:7",
		},
		"one that has it there as well": {
			names: map[string]string{"db1": "127.0.1.1 ::1 fd00::1 10.0.0.1"}, addr: "db1:7", others: "10.0.0.2:7", bind: "10.0.0.1:7",
		},
		"another member on the same host": {
			names: map[string]string{"db1": "127.0.1.1", "db2": "127.0.1.1", "db3": "10.0.0.3"}, addr: "db1:7", others: "db2:7 db3:7", bind: "0.0.0.0:7", found: "10.0.0.1:7",
		},
		"one that cannot be looked up beside one that can": {
			names: map[string]string{"db1": "127.0.1.1", "db3": "10.0.0.3"}, addr: "db1:7", others: "db2:7 db3:7", bind: "0.0.0.0:7", found: "10.0.0.1:7",
		},
		// A cluster on one host stays there.
		"loopback addresses": {addr: "127.0.0.1:7", others: "127.0.0.1:8", bind: "127.0.0.1:7"},
		"names of loopback":  {names: map[string]string{"a": "127.0.0.1", "b": "127.0.0.2"}, addr: "a:7", others: "b:7", bind: "127.0.0.1:7"},
		"localhost":          {names: map[string]string{"localhost": "::1 127.0.0.1"}, addr: "localhost:7", others: "localhost:8", bind: "127.0.0.1:7"},
		// The file is followed: something may forward the port.
		"a loopback address beside others": {addr: "127.0.0.1:7", others: "10.0.0.2:7", bind: "127.0.0.1:7"},
		"localhost beside others":          {names: map[string]string{"localhost": "127.0.0.1"}, addr: "localhost:7", others: "10.0.0.2:7", bind: "127.0.0.1:7"},
		// Behind NAT, and in containers.
		"an address of another": {addr: "192.0.2.1:7", others: "192.0.2.2:7", code: "address_elsewhere"},
		"told to listen on all": {addr: "192.0.2.1:7", others: "192.0.2.2:7", listen: "0.0.0.0", bind: "0.0.0.0:7", found: "192.0.2.1:7"},
		"told to listen on one": {names: map[string]string{"db1": "127.0.1.1"}, addr: "db1:7", others: "10.0.0.2:7", listen: own, bind: "10.0.0.1:7"},
		"an unknown name":       {addr: "db1:7", others: "10.0.0.2:7", code: "own_name_unknown"},
		"an unknown name, told": {addr: "db1:7", others: "10.0.0.2:7", listen: "0.0.0.0", bind: "0.0.0.0:7", found: "10.0.0.1:7"},
		"told, on one host":     {addr: "127.0.0.1:7", others: "127.0.0.1:8", listen: "0.0.0.0", bind: "0.0.0.0:7", found: "127.0.0.1:7"},
		// This may work later, when the network is up.
		"no names yet":   {names: map[string]string{"db1": "127.0.1.1"}, addr: "db1:7", others: "db2:7", code: "own_address_unknown"},
		"no network yet": {names: map[string]string{"db1": "127.0.1.1"}, own: "none", addr: "db1:7", others: "10.0.0.2:7", code: "own_address_unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := listen.Member{Name: "n1"}
			if c.listen != "" {
				m.Listen = netip.MustParseAddr(c.listen)
			}
			address := map[string]string{"": own, "none": ""}[c.own]
			got, err := host(address, c.names).Place(t.Context(), m, c.addr, strings.Fields(c.others))
			if c.code != "" {
				f, ok := errors.AsType[*topology.Fault](err)
				if !ok || f.Code != c.code || f.Node != "n1" || f.Hint == "" {
					t.Errorf("got %+v, %v: want %s", got, err, c.code)
				}
				return
			}
			if c.found == "" {
				c.found = c.bind
			}
			if err != nil || got.Bind.String() != c.bind || got.Reached.String() != c.found {
				t.Errorf("got %+v, %v: want %s, reached at %s", got, err, c.bind, c.found)
			}
			if wide := got.Bind.Addr().IsUnspecified() && c.listen == ""; got.Widened != wide {
				t.Errorf("widened %t", got.Widened)
			}
		})
	}
}

// TestSystem: this host has loopback addresses, and uses them for itself.
func TestSystem(t *testing.T) {
	t.Parallel()
	h, here := listen.System(), netip.MustParseAddr("127.0.0.1")
	if got, err := h.Toward(t.Context(), here); err != nil || got != here {
		t.Errorf("toward itself: %s, %v", got, err)
	}
	if err := h.Has(t.Context(), here); err != nil {
		t.Error(err)
	}
	if err := h.Has(t.Context(), netip.MustParseAddr("192.0.2.1")); err == nil {
		t.Error("it has an address that is for documentation")
	}
	p, err := h.Place(t.Context(), listen.Member{Name: "n1"}, "localhost:7941", []string{"127.0.0.1:7942"})
	if err != nil || !p.Bind.Addr().IsLoopback() || p.Bind != p.Reached {
		t.Errorf("on localhost: %+v, %v", p, err)
	}
}
